//! Parses `discover` lines, an lb extension for service discovery.

use crate::context::{Args, Cx};
use crate::model::{Directory, Discover, Docker, Kubernetes};
use crate::section::draft::Draft;

/// Default limit on the number of discovered servers.
const DEFAULT_MAX_SERVERS: usize = 100;
/// Highest value accepted for `max`.
const MAX_SERVERS_LIMIT: usize = 10_000;

/// Parses `discover SOURCE ...`, followed by source-specific options, `max N` and
/// `server OPTION...`.
pub(crate) fn discover(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let (directory, mut index) = match directory(args) {
        Ok(read) => read,
        Err((word, why)) => return cx.error(args, word, why),
    };
    let mut line =
        Discover { place: cx.place.clone(), directory, max: DEFAULT_MAX_SERVERS, words: Vec::new() };
    while args.has(index) {
        let (word, value) = (args.get(index), args.get(index + 1));
        if word == "server" {
            line.words = args.owned(index + 1);
            break;
        }
        let done = match word {
            "max" => match value.parse() {
                Ok(max @ 1..=MAX_SERVERS_LIMIT) => {
                    line.max = max;
                    Ok(())
                }
                _ => Err(format!("'max' expects a number from 1 to {MAX_SERVERS_LIMIT}.")),
            },
            _ => parameter(&mut line.directory, word, value),
        };
        if let Err(why) = done {
            return cx.error(args, index, why);
        }
        index += 2;
    }
    if let Directory::Docker(Docker { port: 0, .. }) = line.directory {
        return cx.error(
            args,
            1,
            "'discover docker' expects 'port' with the port that the containers listen on.",
        );
    }
    draft.proxy.discover.push(line);
}

/// Parses the `SOURCE` of a `discover` line: the service registry that lists the servers. Also returns the
/// index of the next word. An error holds the index of the invalid word and a message.
fn directory(args: &Args<'_>) -> Result<(Directory, usize), (usize, String)> {
    let (one, two) = (args.get(2), args.get(3));
    let pair = |what: &str| {
        if args.has(3) { Ok(()) } else { Err((1, format!("'discover {}' expects {what}.", args.get(1)))) }
    };
    let url = |schemes: &[&str], example: &str| {
        let url = one.trim_end_matches('/');
        let fits = schemes.iter().any(|scheme| is_url(url, scheme));
        if fits {
            Ok(url.to_owned())
        } else {
            Err((2, format!("'discover' : invalid URL '{url}'; expected a URL like {example}.")))
        }
    };
    match args.get(1) {
        "file" if args.has(2) => Ok((Directory::File(one.into()), 3)),
        "file" => Err((1, "'discover file' expects a file path.".into())),
        "consul" => {
            pair("a URL and a service name")?;
            let url = url(&["http://", "https://"], "http://127.0.0.1:8500")?;
            if !is_name(two) {
                return Err((3, format!("'discover consul' : '{two}' is not a valid service name.")));
            }
            Ok((Directory::Consul { url, service: two.into(), token: None }, 4))
        }
        "docker" => {
            pair("a socket path and a label")?;
            let (socket, label) = (one.into(), two.into());
            Ok((Directory::Docker(Docker { socket, label, port: 0, network: None }), 4))
        }
        "kubernetes" => {
            pair("a URL and NAMESPACE/SERVICE")?;
            let url = url(&["http://", "https://"], "https://10.0.0.1:6443")?;
            let names =
                two.split_once('/').filter(|(namespace, service)| is_name(namespace) && is_name(service));
            let (namespace, service) = names
                .ok_or_else(|| (3, format!("'discover kubernetes' : '{two}' is not NAMESPACE/SERVICE.")))?;
            let (namespace, service) = (namespace.into(), service.into());
            let service = Kubernetes { url, namespace, service, port: None, token_file: None, ca_file: None };
            Ok((Directory::Kubernetes(service), 4))
        }
        _ => Err((1, "'discover' expects 'file', 'consul', 'docker' or 'kubernetes'.".into())),
    }
}

/// Applies an option that is specific to the discovery source, such as `token`.
fn parameter(directory: &mut Directory, word: &str, value: &str) -> Result<(), String> {
    let place = match (directory, word) {
        (Directory::Docker(docker), "port") => {
            docker.port = value
                .parse()
                .ok()
                .filter(|port| *port != 0)
                .ok_or("'port' expects a number from 1 to 65535.")?;
            return Ok(());
        }
        (Directory::Consul { token, .. }, "token") => token,
        (Directory::Docker(docker), "network") => &mut docker.network,
        (Directory::Kubernetes(service), "port") => &mut service.port,
        (Directory::Kubernetes(service), "token-file") => &mut service.token_file,
        (Directory::Kubernetes(service), "ca-file") => &mut service.ca_file,
        _ => {
            return Err(format!(
                "'discover' : '{word}' is not an option of this source, nor 'max' or 'server'."
            ));
        }
    };
    if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!("'{word}' expects a value of printable ASCII characters without spaces."));
    }
    *place = Some(value.into());
    Ok(())
}

/// Returns true if `text` is a URL with the given scheme and only a host and optional port.
fn is_url(text: &str, scheme: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_graphic() && !b"/?#@".contains(&byte);
    text.strip_prefix(scheme).is_some_and(|rest| !rest.is_empty() && rest.bytes().all(plain))
}

/// Returns true if `text` is non-empty and needs no escaping in a URL path.
fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte))
}

#[cfg(test)]
mod tests {
    use crate::model::{Directory, Docker, Kubernetes};
    use crate::{Source, SystemWorld, parse};

    fn read(line: &str) -> (Vec<crate::model::Discover>, String) {
        let text = format!("backend b\n mode http\n timeout connect 1s\n timeout server 1s\n {line}\n");
        let (config, found) = parse(&[Source::new("d.cfg", text)], &SystemWorld::default());
        let found = found.iter().map(|finding| finding.message.clone()).collect::<Vec<_>>().join("\n");
        (config.proxies.into_iter().flat_map(|proxy| proxy.discover).collect(), found)
    }

    #[test]
    fn file_and_consul_sources_are_parsed() {
        let (lines, found) = read("discover file /run/servers max 7 server check inter 1s");
        assert_eq!((&*found, lines.len()), ("", 1));
        assert_eq!((&lines[0].directory, lines[0].max), (&Directory::File("/run/servers".into()), 7));
        assert_eq!(lines[0].words, ["check", "inter", "1s"]);
        let (lines, found) = read("discover consul http://127.0.0.1:8500/ web token abc");
        let (url, service) = ("http://127.0.0.1:8500".to_owned(), "web".to_owned());
        assert_eq!((&*found, lines[0].max), ("", 100));
        assert_eq!(lines[0].directory, Directory::Consul { url, service, token: Some("abc".into()) });
    }

    #[test]
    fn docker_and_kubernetes_have_parameters() {
        let (lines, found) = read("discover docker /run/docker.sock app=web port 80 network inner");
        let (socket, label, network) = ("/run/docker.sock".into(), "app=web".into(), Some("inner".into()));
        assert_eq!(
            (&*found, &lines[0].directory),
            ("", &Directory::Docker(Docker { socket, label, port: 80, network }))
        );
        let (lines, found) =
            read("discover kubernetes https://10.0.0.1:6443 default/web port http token-file /t ca-file /c");
        let expected = Kubernetes {
            url: "https://10.0.0.1:6443".into(),
            namespace: "default".into(),
            service: "web".into(),
            port: Some("http".into()),
            token_file: Some("/t".into()),
            ca_file: Some("/c".into()),
        };
        assert_eq!((&*found, &lines[0].directory), ("", &Directory::Kubernetes(expected)));
    }

    #[test]
    fn invalid_lines_are_rejected() {
        for (line, why) in [
            ("discover", "expects 'file', 'consul'"),
            ("discover docker /s", "expects a socket path and a label"),
            ("discover docker /s app=web", "expects 'port'"),
            ("discover docker /s app=web port 0", "'port' expects a number"),
            ("discover kubernetes https://a web", "is not NAMESPACE/SERVICE"),
            ("discover kubernetes https://a default/web token x", "'token' is not an option of"),
            ("discover file", "expects a file path"),
            ("discover consul http://a", "expects a URL and"),
            ("discover consul ftp://a web", "expected a URL like http://127.0.0.1:8500"),
            ("discover consul http://a/b web", "expected a URL like http://127.0.0.1:8500"),
            ("discover consul http://a we/b", "is not a valid service name"),
            ("discover file f max 0", "expects a number from 1"),
            ("discover file f token x", "'token' is not an option of"),
        ] {
            let (lines, found) = read(line);
            assert!(lines.is_empty() && found.contains(why), "{line}: {found}");
        }
    }
}
