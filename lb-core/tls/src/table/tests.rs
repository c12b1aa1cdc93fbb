//! Compares edited tables with tables that are built from the same files.

#![allow(clippy::unwrap_used)]

use super::*;
use crate::list::{CrtList, ListChange};
use crate::pair::CertificateDraft;
use crate::store::StoredCertificate;
use haproxy_cfg_parser::SystemWorld;
use haproxy_cfg_parser::model::Place;
use openssl::asn1::Asn1Time;
use openssl::ec::{EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{PKey, Private};
use openssl::rsa::Rsa;
use openssl::x509::X509;
use openssl::x509::extension::SubjectAlternativeName;

const FILES: [&str; 4] = ["a.pem", "b.pem", "c.pem", "d.pem"];
const LISTS: [&str; 2] = ["one", "two"];
const SUBJECTS: [&str; 6] = ["a.x.test", "b.x.test", "*.x.test", "*.y.test", "192.0.2.1", "192.0.2.2"];
const FILTERS: [&str; 7] =
    ["", "", "A.x.test", "*.x.test !a.x.test", "*.x.test !c.x.test", "*", "a.y.test a.y.test"];
const OPTIONS: [&str; 4] = ["", "", "[alpn h2]", "[ssl-min-ver TLSv1.3 allow-0rtt]"];
const QUERIES: [&str; 9] = [
    "a.x.test",
    "b.x.test",
    "c.x.test",
    "d.x.test",
    "a.y.test",
    "b.y.test",
    "other",
    "192.0.2.1",
    "192.0.2.2",
];

fn pick<T: Copy>(random: &mut fastrand::Rng, all: &[T]) -> T {
    all[random.usize(..all.len())]
}

fn certificate(name: &str, subject: &str, key: &PKey<Private>) -> Arc<CertifiedKey> {
    let mut builder = X509::builder().unwrap();
    builder.set_version(2).unwrap();
    builder.set_pubkey(key).unwrap();
    builder.set_not_before(&Asn1Time::days_from_now(0).unwrap()).unwrap();
    builder.set_not_after(&Asn1Time::days_from_now(1).unwrap()).unwrap();
    let mut subject_name = openssl::x509::X509Name::builder().unwrap();
    subject_name.append_entry_by_nid(Nid::COMMONNAME, subject).unwrap();
    let subject_name = subject_name.build();
    builder.set_subject_name(&subject_name).unwrap();
    builder.set_issuer_name(&subject_name).unwrap();
    if subject.parse::<IpAddr>().is_ok() {
        let names =
            SubjectAlternativeName::new().ip(subject).build(&builder.x509v3_context(None, None)).unwrap();
        builder.append_extension(names).unwrap();
    }
    builder.sign(key, MessageDigest::sha256()).unwrap();

    let pem = [builder.build().to_pem().unwrap(), key.private_key_to_pem_pkcs8().unwrap()].concat();
    Arc::new(CertificateDraft::read(&pem, name).unwrap().finish(name).unwrap().0)
}

/// Returns a line that starts with an empty list, and uses another one twice.
fn bind_line(is_strict: bool) -> BindLine {
    let fixed = Source::Certificates { names: vec!["a.pem".into()], settings: None, is_default: false };
    let list = |path: &str| Source::List(path.into());
    BindLine {
        settings: Arc::new(Settings { strict_sni: Some(is_strict), ..Settings::default() }),
        speaks_http: true,
        http_versions: crate::protocols::TO_CLIENTS,
        is_quic: false,
        sources: vec![list("one"), list("two"), fixed, list("two")],
        signer: None,
        proxy: String::new(),
        address_text: String::new(),
        place: Place::default(),
    }
}

fn change_list(random: &mut fastrand::Rng, list: &mut CrtList) -> ListChange {
    let keys: Vec<usize> = list.items.with_keys().map(|(key, _)| key).collect();
    if random.usize(..6) < keys.len() {
        let key = pick(random, &keys);
        list.items.remove(key);
        return ListChange::Removed(vec![key]);
    }
    let text = [pick(random, &FILES), pick(random, &OPTIONS), pick(random, &FILTERS)].join(" ");
    list.last_line += 1;
    ListChange::Appended(list.items.push(CrtListEntry::read(&text, list.last_line).unwrap().unwrap()))
}

fn assert_equivalent(edited: &CertificateTable, built: &CertificateTable) {
    for name in QUERIES {
        let describe = |table: &CertificateTable| {
            let choice = table.choose(Some(name), None)?;
            Some((Vec::from_iter(choice.pairs.iter().map(Arc::as_ptr)), Arc::clone(&choice.settings)))
        };
        assert_eq!(describe(edited), describe(built), "{name}");
    }

    let order = |table: &CertificateTable| {
        Vec::from_iter(
            table.certificates().map(|served| (served.position, served.is_first, served.is_default)),
        )
    };
    assert_eq!(order(edited), order(built));
    let users = |table: &CertificateTable| -> HashMap<_, _> {
        let positions =
            |matches: &Matches<Rank>| Vec::from_iter(matches.all().iter().map(|rank| rank.position));
        let key = |matches: &Matches<Rank>| (positions(matches), matches.closest().count());
        table.choices.iter().map(|(matches, shared)| (key(matches), shared.users)).collect()
    };
    assert_eq!(users(edited), users(built));
    assert_eq!(edited.policies(), built.policies());
    assert_eq!(edited.accepts_early_data, built.accepts_early_data);
    assert_eq!(FILES.map(|name| edited.uses_of(name).len()), FILES.map(|name| built.uses_of(name).len()));
}

#[test]
fn an_edited_table_selects_the_same_certificates_as_a_new_one() {
    let curve = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1).unwrap();
    let ecdsa = PKey::from_ec_key(EcKey::generate(&curve).unwrap()).unwrap();
    let rsa = PKey::from_rsa(Rsa::generate(2048).unwrap()).unwrap();
    let store = Store::default();
    let parameters = store.dh_parameters(&SystemWorld::default()).unwrap();
    let mut random = fastrand::Rng::with_seed(1);

    for is_strict in [false, true] {
        let line = bind_line(is_strict);
        let mut files = Files::default();
        for name in FILES {
            files
                .certificates
                .insert(name.into(), StoredCertificate::Valid(certificate(name, "a.x.test", &ecdsa)));
        }
        let inputs = Inputs { line: &line, files: &files, store: &store };
        let mut table = CertificateTable::build(inputs, Arc::clone(&parameters)).unwrap();
        let mut admission = table.admission;
        let mut edit_count = 0;

        for _ in 0..150 {
            let renewed = (random.usize(..3) == 0).then(|| pick(&mut random, &FILES));
            let edited = if let Some(name) = renewed {
                let pair =
                    certificate(name, pick(&mut random, &SUBJECTS), pick(&mut random, &[&ecdsa, &rsa]));
                files.certificates.insert(name.into(), StoredCertificate::Valid(Arc::clone(&pair)));
                table.with_renewed(&pair, Inputs { line: &line, files: &files, store: &store })
            } else {
                let path = pick(&mut random, &LISTS);
                let mut list = files.lists.get(path).cloned().unwrap_or_default();
                let change = change_list(&mut random, Arc::make_mut(&mut list));
                files.lists.insert(path.into(), list);
                table.with_list_change(path, &change, Inputs { line: &line, files: &files, store: &store })
            };

            let inputs = Inputs { line: &line, files: &files, store: &store };
            let built = table.rebuilt(inputs, |served| Some(&*served.name) == renewed).unwrap();
            let changes_admission = built.admission != admission;
            admission = built.admission;
            let Some(edited) = edited.unwrap() else {
                table = built;
                continue;
            };
            assert_equivalent(&edited, &built);
            assert_eq!(edited.admission != table.admission, changes_admission);
            table = edited;
            edit_count += 1;
        }
        assert!(edit_count > 75, "only {edit_count} changes have avoided a rebuild");
    }
}

#[test]
fn a_certificate_records_only_the_requests_that_it_covers() {
    let group = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1).unwrap();
    let key = PKey::from_ec_key(EcKey::generate(&group).unwrap()).unwrap();
    for (subject, host, is_recorded) in [
        ("a.x.test", "A.x.TEST", true),
        ("a.x.test", "b.x.test", false),
        ("*.x.test", "a.X.test", true),
        ("*.x.test", "x.test", false),
        ("*.x.test", "a.b.x.test", false),
    ] {
        let old = certificate("a.pem", subject, &key);
        old.record_request(host);
        let renewed = certificate("a.pem", subject, &key);
        renewed.inherit_requests(&old);
        assert_eq!(renewed.requested_names().any(|name| name == subject), is_recorded, "{subject}, {host}");
    }
}
