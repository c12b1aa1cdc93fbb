//! The ACME issuance flow (RFC 8555 7): account, order, challenges, CSR and certificate download.

use super::Binding;
use lb_proxy::http_client::{Request, Response};
use lb_tls::{Account, Connector, JwsHeader, KeyType, create_csr, encode};
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::Duration;

/// Interval between status polls when the server sends no `Retry-After`.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of status polls per order or authorisation.
const MAX_POLLS: usize = 60;
/// Maximum number of attempts for a request that is rejected with `badNonce`.
const MAX_NONCE_ATTEMPTS: usize = 10;

/// Limit on the size of a response, in bytes.
pub(super) const MAX_RESPONSE: usize = 1 << 20;

/// The challenge type whose response is a permanent DNS record.
pub(super) const PERSISTENT_DNS: &str = "dns-persist-01";

/// Content type of JWS requests.
const JOSE: &str = "application/jose+json";

/// Parameters of a certificate order.
pub(super) struct OrderParams<'a> {
    pub(super) directory: &'a str,
    pub(super) contact: Option<&'a str>,
    pub(super) account: &'a Account,
    pub(super) binding: Option<&'a Binding>,
    pub(super) names: &'a [String],
    pub(super) key_type: &'a KeyType,
    /// The private key to certify. `None` generates one of `key_type`.
    pub(super) key: Option<openssl::pkey::PKey<openssl::pkey::Private>>,
    /// The certificate profile to request (draft-ietf-acme-profiles).
    pub(super) profile: Option<&'a str>,
    pub(super) connector: Option<&'a Connector>,
    /// ACME challenge type: `http-01`, `dns-01` or `dns-persist-01`.
    pub(super) challenge: &'a str,
    /// Identifier of the certificate that this order renews (RFC 9773, 5).
    pub(super) replaces: Option<&'a str>,
    /// Output parameter for the HTTP status and the `Retry-After` delay. It is set if the order fails with an
    /// error response that has this header.
    pub(super) retry_after: &'a Cell<Option<(u16, Duration)>>,
}

impl OrderParams<'_> {
    async fn send(&self, request: Request<'_>) -> Result<Response, String> {
        let response = Request { connector: self.connector, ..request }.send(MAX_RESPONSE).await?;
        self.retry_after
            .set(Some(response.status).filter(|status| *status >= 400).zip(response.retry_after()));
        Ok(response)
    }
}

/// Deploys responses to ACME challenges.
pub(super) trait ChallengeSolver {
    /// Deploys the response to one challenge. `thumbprint` is the account key's JWK thumbprint.
    async fn deploy(&self, challenge: &Challenge, thumbprint: &str) -> Result<(), String>;
    /// Waits until all challenge responses are deployed.
    async fn wait_ready(&self) -> Result<(), String>;
}

/// A pending challenge for one domain.
pub(super) struct Challenge {
    pub(super) name: String,
    /// The challenge's token or, for `dns-persist-01`, the value of the TXT record.
    pub(super) token: String,
    /// The authorisation object, as raw JSON from the server.
    pub(super) authorization: String,
    /// The challenge URL, which triggers validation, and the authorisation URL, which reports the
    /// result.
    urls: (String, String),
}

/// Client state for one order with an ACME server.
struct AcmeClient<'a> {
    wanted: &'a OrderParams<'a>,
    directory: Value,
    /// Anti-replay nonce for the next request.
    nonce: Option<String>,
    /// The account URL (`kid`).
    account: Option<String>,
}

/// Orders a certificate and returns its chain and private key as PEM.
///
/// # Errors
/// Returns the reason if the CA does not issue the certificate.
pub(super) async fn order(wanted: &OrderParams<'_>, prover: &impl ChallengeSolver) -> Result<String, String> {
    let response = wanted.send(Request::get(wanted.directory)).await?;
    if response.status != 200 {
        return Err(format!("{} returned status {}", wanted.directory, response.status));
    }
    let mut client = AcmeClient { wanted, directory: body(&response)?, nonce: None, account: None };
    client.account = Some(client.register().await?);
    // RFC 8738 defines the identifiers for IP addresses.
    let kind = |name: &str| if name.parse::<std::net::IpAddr>().is_ok() { "ip" } else { "dns" };
    let names: Vec<Value> =
        wanted.names.iter().map(|name| json!({ "type": kind(name), "value": name })).collect();
    let url = client.directory_url("newOrder")?;
    let mut payload = json!({ "identifiers": names });
    if let Some(profile) = wanted.profile {
        payload["profile"] = profile.into();
    }
    let mut renewal = None;
    if let Some(id) = wanted.replaces.filter(|_| client.directory.get("renewalInfo").is_some()) {
        // Name the certificate being renewed in the order's `replaces` field (RFC 9773). The CA may reject
        // this, for example if the certificate belongs to another account or was already replaced. On
        // failure, order again without the field, unless the CA sent `Retry-After`.
        let mut replacing = payload.clone();
        replacing["replaces"] = id.into();
        let result = client.post(&url, &replacing.to_string()).await;
        renewal = Some(result).filter(|result| result.is_ok() || wanted.retry_after.get().is_some());
    }
    let response = match renewal {
        Some(result) => result?,
        None => client.post(&url, &payload.to_string()).await?,
    };
    let order_url = response.header("location").ok_or("the ACME server returned no order URL")?.to_owned();
    let order = body(&response)?;
    let mut open = Vec::new();
    for authorization in order["authorizations"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        open.extend(client.challenge(authorization).await?);
    }
    let thumbprint = wanted.account.thumbprint()?;
    for challenge in &open {
        prover.deploy(challenge, &thumbprint).await?;
    }
    if !open.is_empty() {
        prover.wait_ready().await?;
    }
    for Challenge { urls: (challenge, authorization), .. } in open {
        client.post(&challenge, "{}").await?;
        client.poll_until(&authorization, &["valid"]).await?;
    }
    client.poll_until(&order_url, &["ready", "valid"]).await?;
    let (request, key) = create_csr(wanted.names, wanted.key_type, wanted.key.clone())?;
    let finalize = text(&order, "finalize")?;
    client.post(&finalize, &json!({ "csr": encode(&request) }).to_string()).await?;
    let order = client.poll_until(&order_url, &["valid"]).await?;
    let chain = client.post(&text(&order, "certificate")?, "").await?;
    Ok(format!("{}\n{key}", String::from_utf8_lossy(&chain.body).trim_end()))
}

impl AcmeClient<'_> {
    /// Returns the URL that the ACME directory lists under `name`.
    fn directory_url(&self, name: &str) -> Result<String, String> {
        text(&self.directory, name)
    }

    /// Registers the account, or finds the existing one, and returns its URL.
    async fn register(&mut self) -> Result<String, String> {
        let address = |response: &Response| response.header("location").map(str::to_owned);
        let url = self.directory_url("newAccount")?;
        let contact =
            self.wanted.contact.map(|address| vec![format!("mailto:{address}")]).unwrap_or_default();
        let mut payload = json!({ "termsOfServiceAgreed": true, "contact": contact });
        if let Some(binding) = self.wanted.binding {
            // Some CAs accept an external account binding only once, so check for an existing
            // account first.
            if let Ok(response) = self.post(&url, &json!({ "onlyReturnExisting": true }).to_string()).await
                && let Some(address) = address(&response)
            {
                return Ok(address);
            }
            payload["externalAccountBinding"] = binding.sign(&url, &self.wanted.account.public()?);
        }
        let response = self.post(&url, &payload.to_string()).await?;
        address(&response).ok_or_else(|| "the ACME server returned no account URL".into())
    }

    /// Sends a signed request. An empty payload makes it a POST-as-GET.
    async fn post(&mut self, url: &str, payload: &str) -> Result<Response, String> {
        for _ in 0..MAX_NONCE_ATTEMPTS {
            let nonce = match self.nonce.take() {
                Some(nonce) => nonce,
                None => {
                    let response = self
                        .wanted
                        .send(Request { method: "HEAD", ..Request::get(&self.directory_url("newNonce")?) })
                        .await?;
                    response.header("replay-nonce").ok_or("the ACME server returned no nonce")?.to_owned()
                }
            };
            // The URL and nonce are inserted into the signed JSON header unescaped, so prevent
            // injection.
            if [url, &nonce].iter().any(|text| text.contains(['"', '\\']) || text.contains(char::is_control))
            {
                return Err("the ACME server returned a URL or nonce with invalid characters".into());
            }
            let header = JwsHeader { url, nonce: &nonce, account: self.account.as_deref() };
            let message = self.wanted.account.sign(header, payload)?;
            let response = self.wanted.send(Request::post(url, JOSE, message.as_bytes())).await?;
            self.nonce = response.header("replay-nonce").map(str::to_owned);
            if (200..300).contains(&response.status) {
                return Ok(response);
            }
            let problem = body(&response).unwrap_or_default();
            let kind = problem["type"].as_str().unwrap_or_default();
            if !kind.ends_with(":badNonce") {
                let detail = problem["detail"].as_str().unwrap_or_default();
                return Err(format!("{url} returned status {} {kind} {detail}", response.status)
                    .trim_end()
                    .to_owned());
            }
        }
        Err("the ACME server repeatedly rejected its own nonces".into())
    }

    /// Fetches an authorisation and returns its challenge, or `None` if it is already valid.
    async fn challenge(&mut self, url: &str) -> Result<Option<Challenge>, String> {
        let response = self.post(url, "").await?;
        let authorization = body(&response)?;
        if authorization["status"] == "valid" {
            return Ok(None);
        }
        let kind = self.wanted.challenge;
        let mut challenges = authorization["challenges"].as_array().into_iter().flatten();
        let challenge = challenges
            .find(|one| one["type"] == kind)
            .ok_or_else(|| format!("the ACME server offers no {kind} challenge"))?;
        let token = if kind == PERSISTENT_DNS {
            let issuer =
                challenge["issuer-domain-names"][0].as_str().ok_or("the challenge names no issuer")?;
            let policy = if authorization["wildcard"] == true { "; policy=wildcard" } else { "" };
            format!("{issuer}; accounturi={}{policy}", self.account.as_deref().unwrap_or_default())
        } else {
            let token = text(challenge, "token")?;
            if !token.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')) {
                return Err("the challenge token contains invalid characters".into());
            }
            token
        };
        let name = text(&authorization["identifier"], "value")?;
        if !self.wanted.names.iter().any(|wanted| wanted.trim_start_matches("*.") == name) {
            return Err(
                "the ACME server returned an authorization for a domain that was not requested".into()
            );
        }
        Ok(Some(Challenge {
            name,
            token,
            authorization: String::from_utf8_lossy(&response.body).into_owned(),
            urls: (text(challenge, "url")?, url.to_owned()),
        }))
    }

    /// Polls `url` until its status is one of `states`.
    async fn poll_until(&mut self, url: &str, states: &[&str]) -> Result<Value, String> {
        for _ in 0..MAX_POLLS {
            let response = self.post(url, "").await?;
            let found = body(&response)?;
            match found["status"].as_str().unwrap_or_default() {
                state if states.contains(&state) => return Ok(found),
                "invalid" => {
                    let all = found["challenges"].as_array().into_iter().flatten();
                    let detail = all
                        .filter_map(|one| one["error"]["detail"].as_str())
                        .next()
                        .unwrap_or("no reason given");
                    return Err(format!("{url} is invalid: {detail}"));
                }
                _ => {}
            }
            let pause = response
                .retry_after()
                .map_or(POLL_INTERVAL, |delay| Duration::from_secs(delay.as_secs().clamp(1, 60)));
            tokio::time::sleep(pause).await;
        }
        Err(format!("timed out waiting for the final status of {url}"))
    }
}

fn body(response: &Response) -> Result<Value, String> {
    serde_json::from_slice(&response.body).map_err(|error| format!("the response is not valid JSON: {error}"))
}

fn text(value: &Value, name: &str) -> Result<String, String> {
    value[name]
        .as_str()
        .map(str::to_owned)
        .ok_or_else(|| format!("the ACME server's response has no '{name}' field"))
}
