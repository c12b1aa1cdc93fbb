//! API routes that store files below the configuration's directory.
//!
//! A map or certificate that the configuration already uses keeps its path. Other files go into the subdirectory of
//! their [`Area`]. Responses describe every kind of file with the `Certificate` record, whose X.509 members are absent
//! for other files. `Stored` is a snapshot of the configuration's version and of the selected files.

use super::configuration::{Deployed, RELOAD, deploy_file, lock_files, replace_file};
use super::x509::{self, Certificate};
use crate::access::Role::Admin;
use crate::call::Call;
use crate::message::{Error, FILE, Response, Result, TEXT, empty, reply};
use crate::route::{Body, Route, Scope, change, read};
use Area::{Certificates, CrtLists, General, Maps};
use lb_proxy::change::deploy::{Selection, Stored, data_files, is_file_name, locate, outside_path};
use openssl::x509::X509;

pub(super) const ROUTES: &[Route] = &[
    read("GET storage/general", "List the stored files", |call| Box::pin(list_files(call, General)))
        .replies::<Vec<Certificate>>(),
    change("POST storage/general", &[201], "Store a new file", |call| Box::pin(create(call, General)))
        .scope(Scope::Cluster)
        .query(RELOAD)
        .input(Body::Upload)
        .replies::<Certificate>(),
    read("GET storage/general/{name}", "Download a file", |call| Box::pin(download(call, General)))
        .role(Admin)
        .sends(FILE),
    change("PUT storage/general/{name}", &[202, 204], "Replace a file", |call| {
        Box::pin(replace(call, General))
    })
    .scope(Scope::Cluster)
    .query(RELOAD)
    .input(Body::Upload),
    change("DELETE storage/general/{name}", &[204], "Delete an unused file", |call| {
        Box::pin(delete(call, General))
    })
    .scope(Scope::Cluster)
    .query(RELOAD),
    read("GET storage/maps", "List the stored maps", |call| Box::pin(list_files(call, Maps)))
        .replies::<Vec<Certificate>>(),
    change("POST storage/maps", &[201], "Store a new map", |call| Box::pin(create(call, Maps)))
        .scope(Scope::Cluster)
        .query(RELOAD)
        .input(Body::Upload)
        .replies::<Certificate>(),
    read("GET storage/maps/{name}", "Download a map", |call| Box::pin(download(call, Maps)))
        .role(Admin)
        .sends(FILE),
    change("PUT storage/maps/{name}", &[202, 204], "Replace a map", |call| Box::pin(replace(call, Maps)))
        .scope(Scope::Cluster)
        .query(RELOAD)
        .input(Body::Raw(TEXT)),
    change("DELETE storage/maps/{name}", &[204], "Delete an unused map", |call| Box::pin(delete(call, Maps)))
        .scope(Scope::Cluster)
        .query(RELOAD),
    read("GET storage/ssl_certificates", "List the stored certificates", |call| {
        Box::pin(list_files(call, Certificates))
    })
    .replies::<Vec<Certificate>>(),
    change("POST storage/ssl_certificates", &[201], "Store a new certificate", |call| {
        Box::pin(create(call, Certificates))
    })
    .scope(Scope::Cluster)
    .query(RELOAD)
    .input(Body::Upload)
    .replies::<Certificate>(),
    read("GET storage/ssl_certificates/{name}", "Describe a stored certificate", |call| {
        Box::pin(certificate(call))
    })
    .replies::<Certificate>(),
    change("PUT storage/ssl_certificates/{name}", &[202, 200], "Replace a certificate", |call| {
        Box::pin(replace(call, Certificates))
    })
    .scope(Scope::Cluster)
    .query(RELOAD)
    .input(Body::Raw(TEXT))
    .replies::<Certificate>(),
    change("DELETE storage/ssl_certificates/{name}", &[202, 204], "Delete an unused certificate", |call| {
        Box::pin(delete(call, Certificates))
    })
    .scope(Scope::Cluster)
    .query(RELOAD),
    read("GET storage/ssl_crt_lists", "List the stored crt-lists", |call| {
        Box::pin(list_files(call, CrtLists))
    })
    .replies::<Vec<Certificate>>(),
    change("POST storage/ssl_crt_lists", &[202, 201], "Store a new crt-list", |call| {
        Box::pin(create(call, CrtLists))
    })
    .scope(Scope::Cluster)
    .query(RELOAD)
    .input(Body::Upload)
    .replies::<Certificate>(),
    read("GET storage/ssl_crt_lists/{name}", "Download a crt-list", |call| {
        Box::pin(download(call, CrtLists))
    })
    .role(Admin)
    .sends(FILE),
    change("PUT storage/ssl_crt_lists/{name}", &[202, 200], "Replace a crt-list", |call| {
        Box::pin(replace(call, CrtLists))
    })
    .scope(Scope::Cluster)
    .query(RELOAD)
    .input(Body::Raw(TEXT))
    .replies::<Certificate>(),
    change("DELETE storage/ssl_crt_lists/{name}", &[202, 204], "Delete an unused crt-list", |call| {
        Box::pin(delete(call, CrtLists))
    })
    .scope(Scope::Cluster)
    .query(RELOAD),
];

/// A kind of stored file, with its own routes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Area {
    General,
    Maps,
    Certificates,
    CrtLists,
}

impl Area {
    /// Returns the subdirectory for new files. A crt-list in `ssl` would break a `bind` line that loads that directory.
    fn directory(self) -> &'static str {
        match self {
            General | CrtLists => "general",
            Maps => "maps",
            Certificates => "ssl",
        }
    }

    /// Returns the path of the request's file, relative to the configuration's directory.
    async fn file(self, call: &Call) -> Result<String> {
        let name = call.name(0);
        if !is_file_name(name) || !name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c)) {
            return Err(Error::invalid(
                "A file name has up to 200 letters, digits, '.', '_' and '-', and does not start with a dot.",
            ));
        }
        let located = match self {
            General | CrtLists => None,
            Maps | Certificates => {
                let known = call.store()?.read(Selection::Digests).await?.bundle.files;
                locate(&known, name, self == Certificates, self.directory())
                    .map_err(|error| Error::new(409, error))?
            }
        };
        Ok(located.unwrap_or_else(|| format!("{}/{name}", self.directory())))
    }

    /// Returns the request's file with its path, and its content if it exists.
    async fn find(self, call: &Call) -> Result<(Stored, String, Option<Vec<u8>>)> {
        let file = self.file(call).await?;
        let mut stored = call.store()?.read(Selection::Named(vec![file.clone()])).await?;
        let content = stored.bundle.files.remove(&file).flatten();
        Ok((stored, file, content))
    }

    /// Reads the files in the area's directory, and the maps or certificates that the configuration uses elsewhere.
    async fn read_all(self, call: &Call) -> Result<Stored> {
        let store = call.store()?;
        let mut stored = store.read(Selection::Directory(self.directory().into())).await?;
        if matches!(self, Maps | Certificates) {
            let known = store.read(Selection::Digests).await?.bundle.files;
            let elsewhere = data_files(&known, self == Certificates)
                .filter(|name| !stored.bundle.files.contains_key(*name));
            let mut more = store.read(Selection::Named(elsewhere.cloned().collect())).await?.bundle.files;
            stored.bundle.files.append(&mut more);
        }
        Ok(stored)
    }

    pub(super) async fn read(self, call: &Call) -> Result<(Stored, Vec<u8>)> {
        let (stored, _, content) = self.find(call).await?;
        Ok((stored, content.ok_or_else(|| Error::missing("file", call.name(0)))?))
    }

    fn describe(self, stored: &Stored, file: &str, content: &[u8]) -> Certificate {
        let chain =
            if self == Certificates { X509::stack_from_pem(content).unwrap_or_default() } else { Vec::new() };
        let mut value = x509::certificate(
            &stored.path.with_file_name(outside_path(file).unwrap_or(file)).to_string_lossy(),
            &chain,
        );
        value.storage_name = super::base_name(file).into();
        value.size = Some(content.len());
        value
    }

    /// Returns the uploaded content.
    fn content(self, call: &Call) -> Result<Option<Vec<u8>>> {
        let body = &call.request.body;
        if self == Certificates
            && !call.name(0).ends_with(".key")
            && X509::stack_from_pem(body).unwrap_or_default().is_empty()
        {
            return Err(Error::invalid("The file has no PEM certificate."));
        }
        Ok(Some(body.clone()))
    }
}

/// Replaces an existing file with the result of `change`, or deletes it if that is `None`. Also returns the snapshot
/// from before the change.
pub(super) async fn edit(
    call: &Call,
    area: Area,
    change: impl FnOnce(Vec<u8>) -> Result<Option<Vec<u8>>>,
) -> Result<(Stored, Deployed)> {
    let _files_lock = lock_files(call).await;
    let (stored, content) = area.read(call).await?;
    let deployed = deploy_file(call, &area.file(call).await?, change(content)?, stored.version).await?;
    Ok((stored, deployed))
}

async fn list_files(call: &Call, area: Area) -> Result {
    let stored = area.read_all(call).await?;
    let files = stored.bundle.files.iter().filter(|(file, _)| {
        area != CrtLists || ["list", ".lst", ".txt"].iter().any(|end| file.ends_with(end))
    });
    reply(Vec::from_iter(
        files.filter_map(|(file, content)| Some(area.describe(&stored, file, content.as_ref()?))),
    ))
}

async fn certificate(call: &Call) -> Result {
    let (stored, content) = Certificates.read(call).await?;
    reply(Certificates.describe(&stored, &Certificates.file(call).await?, &content))
}

async fn download(call: &Call, area: Area) -> Result {
    Ok(Response::new(FILE, area.read(call).await?.1))
}

async fn create(call: &Call, area: Area) -> Result {
    let _files_lock = lock_files(call).await;
    call.note(call.name(0));
    let (stored, file, content) = area.find(call).await?;
    if content.is_some() {
        return Err(Error::exists(call.name(0)));
    }
    let deployed = deploy_file(call, &file, area.content(call)?, stored.version).await?;
    let response = reply(area.describe(&stored, &file, &call.request.body))?;
    Ok(if area == CrtLists { deployed.respond(call, 201, response) } else { response })
}

async fn replace(call: &Call, area: Area) -> Result {
    let _files_lock = lock_files(call).await;
    let (stored, _) = area.read(call).await?;
    let deployed = replace_file(call, &area.file(call).await?, area.content(call)?, stored.version).await?;
    Ok(match area {
        General | Maps => deployed.respond(call, 204, Response::default()),
        Certificates | CrtLists => deployed.respond(
            call,
            200,
            reply(area.describe(&stored, &area.file(call).await?, &call.request.body))?,
        ),
    })
}

async fn delete(call: &Call, area: Area) -> Result {
    // Validate the name first, so that its status 400 is not turned into a 409 below.
    area.file(call).await?;
    let (_, deployed) = edit(call, area, |_| Ok(None)).await.map_err(|error| match error.status {
        // The configuration does not load without the file.
        400 => Error::new(409, error.message),
        _ => error,
    })?;
    match area {
        General | Maps => empty(),
        Certificates | CrtLists => Ok(deployed.respond(call, 204, Response::default())),
    }
}
