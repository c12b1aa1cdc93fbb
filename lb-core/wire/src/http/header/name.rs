//! Header names: IDs of well-known headers and precomputed lookup keys.

mod common;

/// ID of a well-known header that lb inspects, which makes its lookup an integer comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum HeaderId {
    Other,
    Authorization,
    CacheControl,
    Connection,
    ContentLength,
    ContentType,
    Cookie,
    Expect,
    Forwarded,
    Host,
    KeepAlive,
    Location,
    ProxyAuthorization,
    ProxyConnection,
    Referer,
    SecWebsocketAccept,
    SecWebsocketKey,
    Server,
    SetCookie,
    Te,
    Trailer,
    TransferEncoding,
    Upgrade,
    UserAgent,
    XForwardedFor,
}

impl HeaderId {
    /// Bit set of the headers that affect the connection, framing or routing, and so need
    /// processing by the parser.
    pub(super) const SPECIAL: u32 = Self::Connection.bit()
        | Self::ContentLength.bit()
        | Self::Expect.bit()
        | Self::Host.bit()
        | Self::SecWebsocketAccept.bit()
        | Self::SecWebsocketKey.bit()
        | Self::Te.bit()
        | Self::TransferEncoding.bit()
        | Self::Upgrade.bit();

    /// Returns this ID's bit in a set of IDs.
    #[inline]
    pub(crate) const fn bit(self) -> u32 {
        1 << self as u32
    }

    /// Returns whether the header controls routing, framing or the connection, and so must not be a trailer (RFC 9110
    /// 6.5.1).
    pub fn is_head_only(self) -> bool {
        matches!(
            self,
            Self::Host
                | Self::ContentLength
                | Self::Connection
                | Self::ProxyConnection
                | Self::KeepAlive
                | Self::Upgrade
                | Self::Te
                | Self::TransferEncoding
        )
    }

    /// Returns the ID of a lower-case header name.
    #[inline]
    pub fn of(name: &[u8]) -> Self {
        use HeaderId::*;
        // Match on the length first: it rules out most names and makes the comparison fixed-size.
        match name.len() {
            2 if name == b"te" => Te,
            4 if name == b"host" => Host,
            6 => match name {
                b"cookie" => Cookie,
                b"expect" => Expect,
                b"server" => Server,
                _ => Other,
            },
            7 => match name {
                b"upgrade" => Upgrade,
                b"referer" => Referer,
                b"trailer" => Trailer,
                _ => Other,
            },
            8 if name == b"location" => Location,
            9 if name == b"forwarded" => Forwarded,
            10 => match name {
                b"connection" => Connection,
                b"user-agent" => UserAgent,
                b"keep-alive" => KeepAlive,
                b"set-cookie" => SetCookie,
                _ => Other,
            },
            12 if name == b"content-type" => ContentType,
            13 => match name {
                b"authorization" => Authorization,
                b"cache-control" => CacheControl,
                _ => Other,
            },
            14 if name == b"content-length" => ContentLength,
            15 if name == b"x-forwarded-for" => XForwardedFor,
            16 if name == b"proxy-connection" => ProxyConnection,
            17 => match name {
                b"transfer-encoding" => TransferEncoding,
                b"sec-websocket-key" => SecWebsocketKey,
                _ => Other,
            },
            19 if name == b"proxy-authorization" => ProxyAuthorization,
            20 if name == b"sec-websocket-accept" => SecWebsocketAccept,
            _ => Other,
        }
    }
}

/// A lower-case header name with its ID. Both are computed when the configuration is loaded, so that
/// lookups do not repeat the work for each request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HeaderKey {
    id: HeaderId,
    name: Box<[u8]>,
}

impl HeaderKey {
    /// Creates a key from a name in any case.
    #[inline]
    pub fn new(name: &[u8]) -> Self {
        let name = name.to_ascii_lowercase().into_boxed_slice();
        Self { id: HeaderId::of(&name), name }
    }

    /// Returns the lower-case name.
    #[inline]
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Returns the ID of the name.
    #[inline]
    pub fn id(&self) -> HeaderId {
        self.id
    }
}
