//! `http-hardening` profiles (manual 12.10): optional checks of the messages that a client or a server sends.

/// Declares [`HardeningCheck`] from the variant, the keyword and the description of each check.
macro_rules! checks {
    ($($variant:ident: $name:literal, $doc:literal;)*) => {
        /// A check that a profile can enable. The first six concern what a codec normalises, and must stay first,
        /// because a message records them in one byte. Nodes exchange the bits, so add a check only at the end.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum HardeningCheck {
            $(#[doc = $doc] $variant,)*
        }

        impl HardeningCheck {
            /// Every check with its description.
            pub(crate) const ALL: &[(Self, &str)] = &[$((Self::$variant, $doc)),*];

            /// Returns the check's keyword.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

checks! {
    DuplicateHost: "reject-duplicate-host-header",
        "Rejects a request that repeats `Host`.";
    Folding: "reject-header-trailer-folding",
        "Rejects a message with a field that spans several lines.";
    LengthWithCoding: "reject-content-length-with-te",
        "Rejects a message with both `Content-Length` and `Transfer-Encoding`.";
    PaddedLength: "reject-content-length-leading-zero",
        "Rejects a message whose `Content-Length` has a leading zero.";
    DuplicateLength: "reject-duplicate-content-length",
        "Rejects a message that repeats `Content-Length`.";
    ForbiddenPayload: "reject-forbidden-payload",
        "Rejects a 1xx or 204 response that announces a body.";
    DeleteUnderscoreHeaders: "delete-underscore-in-header-name",
        "Deletes the headers with `_` in their name.";
    DeleteUnregisteredHeaders: "delete-unregistered-header-fields",
        "Deletes the headers whose name starts with `x-`.";
    LowerCaseMethod: "reject-lowercase-method",
        "Rejects a request whose method has a lower-case letter.";
    ControlCharacter: "reject-ctl-in-header-trailer",
        "Rejects a message with a control character in a field's value.";
    UnderscoreInHeader: "reject-underscore-in-header-name",
        "Rejects a message with `_` in a header's name.";
    UnderscoreInTrailer: "reject-underscore-in-trailer-name",
        "Rejects a message with `_` in a trailer's name.";
    StatusOutOfRange: "reject-out-of-range-status",
        "Rejects a response whose status is below 100 or above 599.";
    AdvancedMethod: "reject-advanced-methods",
        "Rejects methods other than GET, HEAD, POST, PUT, DELETE, OPTIONS, PATCH and QUERY.";
    UnexpectedPayload: "reject-unexpected-request-payload",
        "Rejects a chunked request, and a body with a method such as GET.";
    UnexpectedUpgrade: "reject-unexpected-request-upgrade",
        "Prevents upgrades to protocols other than WebSocket and WebTransport.";
    DeleteUnderscoreTrailers: "delete-underscore-in-trailer-name",
        "Deletes the trailers with `_` in their name.";
    DeleteUnregisteredTrailers: "delete-unregistered-trailer-fields",
        "Deletes the trailers whose name starts with `x-`.";
    DeleteTrailers: "delete-all-trailer-fields",
        "Deletes all trailers.";
}

impl HardeningCheck {
    /// The checks in the order of their bits in a sample such as `fs.hdng.fixed`, which is that of HAProxy 3.5.
    const SAMPLE_ORDER: [Self; 19] = [
        Self::DuplicateHost,
        Self::LowerCaseMethod,
        Self::UnderscoreInHeader,
        Self::UnderscoreInTrailer,
        Self::DeleteUnderscoreHeaders,
        Self::DeleteUnderscoreTrailers,
        Self::DeleteUnregisteredHeaders,
        Self::DeleteUnregisteredTrailers,
        Self::DeleteTrailers,
        Self::Folding,
        Self::ControlCharacter,
        Self::LengthWithCoding,
        Self::PaddedLength,
        Self::DuplicateLength,
        Self::ForbiddenPayload,
        Self::StatusOutOfRange,
        Self::AdvancedMethod,
        Self::UnexpectedPayload,
        Self::UnexpectedUpgrade,
    ];

    /// Returns each check with its bit in a sample such as `fs.hdng.fixed`, starting with the lowest.
    pub fn with_sample_bits() -> impl Iterator<Item = (Self, i64)> {
        Self::SAMPLE_ORDER.into_iter().enumerate().map(|(position, check)| (check, 1_i64 << position))
    }

    /// Returns the check's bit in a set.
    #[inline]
    pub const fn bit(self) -> u32 {
        1 << (self as u32)
    }
}

/// A set of checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hardening(u32);

impl Hardening {
    /// The keywords that stand for several checks: name, common prefix of the checks, and description.
    pub(crate) const GROUPS: [(&str, &str, &str); 3] = [
        ("all", "", "Switches all checks."),
        ("all-delete", "delete-", "Switches all checks that delete a field."),
        ("all-reject", "reject-", "Switches all checks that reject a message."),
    ];

    /// Creates a set from the result of [`Self::bits`].
    #[inline]
    pub fn from_bits(bits: u32) -> Self {
        Self(bits)
    }

    /// Returns the union of each check's [`HardeningCheck::bit`].
    #[inline]
    pub fn bits(self) -> u32 {
        self.0
    }

    /// Returns whether no check is enabled.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns whether `check` is enabled.
    #[inline]
    pub fn has(self, check: HardeningCheck) -> bool {
        self.0 & check.bit() != 0
    }

    /// Returns the keyword `word` of a profile as a static string, with the checks that it switches.
    pub fn of_keyword(word: &str) -> Option<(&'static str, Self)> {
        let mut checks = HardeningCheck::ALL.iter().map(|(check, _)| *check);
        match Self::GROUPS.into_iter().find(|(name, ..)| *name == word) {
            Some((name, prefix, _)) => {
                Some((name, Self::of(checks.filter(|check| check.name().starts_with(prefix)))))
            }
            None => checks.find(|check| check.name() == word).map(|check| (check.name(), Self(check.bit()))),
        }
    }

    /// Returns the keyword that most resembles the unknown `word`.
    pub fn closest_keyword(word: &str) -> Option<&'static str> {
        let groups = Self::GROUPS.into_iter().map(|(name, ..)| name);
        crate::suggest::closest(word, groups.chain(HardeningCheck::ALL.iter().map(|(check, _)| check.name())))
    }

    pub(crate) fn switch(&mut self, checks: Self, is_on: bool) {
        self.0 = if is_on { self.0 | checks.0 } else { self.0 & !checks.0 };
    }

    fn of(checks: impl IntoIterator<Item = HardeningCheck>) -> Self {
        Self(checks.into_iter().fold(0, |bits, check| bits | check.bit()))
    }

    /// Returns the checks of a profile that exists without a section.
    fn built_in(name: &str) -> Option<Self> {
        use HardeningCheck::*;
        let untrusted = [
            Folding,
            LengthWithCoding,
            PaddedLength,
            DuplicateLength,
            ForbiddenPayload,
            LowerCaseMethod,
            ControlCharacter,
            StatusOutOfRange,
            DeleteUnderscoreHeaders,
            DeleteUnderscoreTrailers,
        ];
        let only_basic_web = [
            AdvancedMethod,
            UnexpectedPayload,
            UnexpectedUpgrade,
            DeleteUnregisteredHeaders,
            DeleteUnregisteredTrailers,
            DeleteTrailers,
        ];
        match name {
            "trusted" => Some(Self::default()),
            "untrusted" => Some(Self::of(untrusted)),
            "basic-web" => Some(Self::of(untrusted.into_iter().chain(only_basic_web))),
            _ => None,
        }
    }
}

/// A profile's position in [`HardeningProfiles::names`]. The default is `trusted`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProfileId(u32);

impl ProfileId {
    /// The position of no profile, for messages to which none can apply.
    pub const NONE: Self = Self(u32::MAX);

    /// Returns the position.
    #[inline]
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// The profiles for the clients of a listener.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientHardening {
    /// The profile for loopback, private and link-local addresses, and for Unix sockets.
    pub local: ProfileId,
    /// The profile for all other addresses.
    pub public: ProfileId,
}

/// The profiles that exist without a section.
const BUILT_IN: [&str; 3] = ["trusted", "untrusted", "basic-web"];

/// The `http-hardening` sections, as names and checks.
#[derive(Clone, Debug, Default)]
pub struct HardeningProfiles(pub(crate) Vec<(String, Hardening)>);

impl HardeningProfiles {
    /// Returns the checks of the declared or built-in profile `name`.
    pub fn find(&self, name: &str) -> Option<Hardening> {
        self.declared(name).or_else(|| Hardening::built_in(name))
    }

    /// Returns the checks of the section `name`.
    pub fn declared(&self, name: &str) -> Option<Hardening> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, checks)| *checks)
    }

    /// Lists all profiles, starting with the built-in ones.
    pub fn names(&self) -> Vec<&str> {
        let mut names: Vec<&str> = BUILT_IN.to_vec();
        names.extend(self.0.iter().map(|(name, _)| name.as_str()).filter(|name| !BUILT_IN.contains(name)));
        names
    }

    /// Returns the position of the profile `name`.
    pub fn id(&self, name: &str) -> Option<ProfileId> {
        let position = self.names().iter().position(|known| *known == name)?;
        u32::try_from(position).ok().map(ProfileId)
    }

    /// Returns the profile of a server whose `http-hardening` option is `name`. `auto` selects `trusted`.
    pub fn of_server(&self, name: Option<&str>) -> ProfileId {
        name.and_then(|name| self.id(name)).unwrap_or_default()
    }

    /// Returns the profiles of a `bind` line whose `http-hardening` option is `name`.
    ///
    /// Unlike HAProxy, lb selects a profile by address only on request: with `auto`, or with a section for `trusted` or
    /// `untrusted`. By default it would break the clients that send a header such as `api_key`.
    pub fn of_bind(&self, name: Option<&str>) -> ClientHardening {
        let id = |name: &str| self.id(name).unwrap_or_default();
        match name {
            None if self.declared("trusted").is_none() && self.declared("untrusted").is_none() => {
                ClientHardening::default()
            }
            None | Some("auto") => ClientHardening { local: id("trusted"), public: id("untrusted") },
            Some(name) => ClientHardening { local: id(name), public: id(name) },
        }
    }
}
