//! Places where expressions are evaluated, and the data available at each.

/// Where an expression, condition or format is evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Place {
    /// In `tcp-request connection` rules.
    TcpConnection,
    /// In `tcp-request session` rules.
    TcpSession,
    /// In `tcp-request content` rules.
    TcpRequest,
    /// In a frontend's `http-request` rules, `use_backend`, `redirect`, `monitor fail` and
    /// `unique-id-format`.
    HttpRequestFrontend,
    /// In the `http-request` and `use-server` rules of a `backend` or `listen` section.
    HttpRequestBackend,
    /// In `tcp-response content` rules.
    TcpResponse,
    /// In `http-response` and `http-after-response` rules.
    HttpResponse,
    /// In log formats.
    Log,
    /// In process-wide directives evaluated at load time.
    Configuration,
}

impl Place {
    /// Returns whether the response is the current message, so that `hdr` reads response headers.
    pub fn is_response(self) -> bool {
        matches!(self, Self::TcpResponse | Self::HttpResponse)
    }

    /// Describes where the expression is evaluated, such as "http-response header rule", for error
    /// messages.
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::TcpConnection => "frontend tcp-request connection rule",
            Self::TcpSession => "frontend tcp-request session rule",
            Self::TcpRequest => "tcp-request content rule",
            Self::HttpRequestFrontend => "frontend http-request header rule",
            Self::HttpRequestBackend => "backend http-request header rule",
            Self::TcpResponse => "tcp-response content rule",
            Self::HttpResponse => "http-response header rule",
            Self::Log => "logs",
            Self::Configuration => "configuration parser",
        }
    }
}

/// The data that a fetch needs, which determines where it can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// The fetch needs no data, or only process-wide data.
    Nothing,
    /// The fetch needs the client connection or the frontend.
    Client,
    /// The fetch needs the request head.
    Request,
    /// The fetch needs the request body.
    RequestBody,
    /// The fetch needs only the request line, which remains available to later rules and logs (for example
    /// `method`).
    RequestLine,
    /// The fetch needs the original request head, which is kept until the exchange ends (`capture.req.*`).
    RequestHistory,
    /// The fetch needs a backend to have been selected.
    Backend,
    /// The fetch needs a server to have been selected.
    Server,
    /// The fetch needs the response head.
    Response,
    /// The fetch needs the original response head (`capture.res.*`, and `status` in logs).
    ResponseHistory,
    /// The fetch needs a fact about the response that is kept until the exchange ends (`capture.res.ver`,
    /// `res.comp`). Request rules may use the fetch too, although there is no response yet.
    Kept,
    /// The fetch needs the request head in request rules, or the response head in response rules (for
    /// example `hdr`).
    Message,
    /// The fetch needs the raw bytes received from the client.
    RequestBytes,
    /// The fetch needs the raw bytes received from the server.
    ResponseBytes,
    /// The fetch needs the raw bytes from the client in request rules, or those from the server in response
    /// rules.
    Bytes,
    /// The fetch needs data that is only available once the exchange has ended.
    End,
}

impl Needs {
    /// Returns whether the data is available at `place`.
    pub fn met_at(self, place: Place) -> bool {
        use Place::*;
        match self {
            Self::Nothing => true,
            Self::Client => place != Configuration,
            Self::Request | Self::RequestBody | Self::RequestBytes => {
                matches!(place, TcpRequest | HttpRequestFrontend | HttpRequestBackend)
            }
            Self::RequestLine | Self::RequestHistory => {
                !matches!(place, TcpConnection | TcpSession | Configuration)
            }
            Self::Backend => {
                matches!(place, HttpRequestBackend | TcpRequest | TcpResponse | HttpResponse | Log)
            }
            Self::Server => matches!(place, TcpResponse | HttpResponse | Log),
            Self::Response | Self::ResponseBytes => matches!(place, TcpResponse | HttpResponse),
            Self::ResponseHistory => matches!(place, TcpResponse | HttpResponse | Log),
            Self::Kept => !matches!(place, TcpConnection | TcpSession | Configuration),
            Self::Message | Self::Bytes => Self::Request.met_at(place) || Self::Response.met_at(place),
            Self::End => place == Log,
        }
    }

    /// Returns the name that HAProxy's error messages use for this data.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Nothing => "internal data",
            Self::Client => "session",
            Self::Request | Self::Message => "HTTP request headers",
            Self::RequestBody => "HTTP request body",
            Self::RequestLine | Self::RequestHistory => "HTTP request line",
            Self::Backend => "backend",
            Self::Server => "server",
            Self::Response => "HTTP response headers",
            Self::ResponseHistory | Self::Kept => "HTTP response status line",
            Self::RequestBytes | Self::Bytes => "L6 sample",
            Self::ResponseBytes => "L6 response sample",
            Self::End => "end of session",
        }
    }
}
