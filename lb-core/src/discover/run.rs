//! Runs one task per `discover` directive, which follows the source and updates the backend.
//! Servers are kept while the source is unreachable.

use super::consul::Service;
use super::docker::Containers;
use super::file::Watched;
use super::kubernetes::Slices;
use super::{Discovery, Found, Step};
use crate::process;
use haproxy_cfg_parser::Severity;
use haproxy_cfg_parser::model::Directory;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// Callback that applies changes to the running plan, if it still has the `discover` directive.
pub(crate) type Maker = Rc<dyn Fn(&Arc<Discovery>, Vec<Step>)>;

/// Initial and maximum delay before retrying a failed source.
const AGAIN: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(15));
/// Minimum interval between updates, so that rapid changes are batched.
const CALM: Duration = Duration::from_millis(200);
/// Interval between attempts to delete draining servers.
const LEAVING: Duration = Duration::from_secs(1);

/// The discovery tasks of the running plan.
#[derive(Default)]
pub(crate) struct Tasks(Vec<(Arc<Discovery>, JoinHandle<()>)>);

impl Tasks {
    /// Starts tasks for new `discover` directives and aborts those of removed ones.
    pub(crate) fn serve(&mut self, lines: &[Arc<Discovery>], make: &Maker) {
        self.0.retain(|(known, task)| {
            let stays = lines.iter().any(|line| Arc::ptr_eq(line, known));
            if !stays {
                task.abort();
            }
            stays
        });
        for line in lines {
            if !self.0.iter().any(|(known, _)| Arc::ptr_eq(line, known)) {
                let task = crate::task::spawn_local(follow(Arc::clone(line), Rc::clone(make)));
                self.0.push((Arc::clone(line), task));
            }
        }
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.0.iter().for_each(|(_, task)| task.abort());
    }
}

/// A discovery source, implemented in the module of the same name.
enum Source {
    File(Watched),
    Consul(Service),
    Docker(Containers),
    Kubernetes(Box<Slices>),
}

impl Source {
    fn new(line: &Discovery) -> Self {
        match &line.line.directory {
            Directory::File(path) => Self::File(Watched::new(path)),
            Directory::Consul { url, service, token } => {
                Self::Consul(Service::new(url, service, token.as_deref()))
            }
            Directory::Docker(docker) => Self::Docker(Containers::new(docker)),
            Directory::Kubernetes(service) => Self::Kubernetes(Box::new(Slices::new(service))),
        }
    }

    async fn next(&mut self, line: &Discovery) -> Result<Vec<Found>, String> {
        match self {
            Self::File(file) => file.next().await,
            Self::Consul(service) => service.next(line).await,
            Self::Docker(containers) => containers.next(line).await,
            Self::Kubernetes(slices) => slices.next(line).await,
        }
    }
}

async fn follow(line: Arc<Discovery>, make: Maker) {
    let mut source = Source::new(&line);
    let tell = |severity, text: &str| {
        process::tell(severity, &format!("backend '{}': discover: {text}", line.backend))
    };
    let (mut pause, mut is_away, mut is_full) = (AGAIN.0, false, false);
    loop {
        match answer(&mut source, &line, &make).await {
            Ok(there) => {
                if is_away {
                    tell(Severity::Notice, "the directory answers again.");
                }
                let max = line.line.max;
                if there.len() > max && !is_full {
                    tell(
                        Severity::Warning,
                        &format!("{} servers are known, and {max} are taken ('max').", there.len()),
                    );
                }
                (pause, is_away, is_full) = (AGAIN.0, false, there.len() > max);
                make(&line, line.steps(&there));
                sleep(CALM).await;
            }
            Err(why) => {
                if !is_away {
                    tell(Severity::Warning, &format!("{why}. The servers stay as they are."));
                }
                is_away = true;
                sleep(pause).await;
                pause = (pause * 2).min(AGAIN.1);
            }
        }
    }
}

/// Waits for the source's next update, meanwhile deleting drained servers.
async fn answer(source: &mut Source, line: &Arc<Discovery>, make: &Maker) -> Result<Vec<Found>, String> {
    let mut next = pin!(source.next(line));
    loop {
        tokio::select! {
            answer = &mut next => return answer,
            () = sleep(LEAVING) => {
                let leaving = line.leaving();
                if !leaving.is_empty() {
                    make(line, leaving);
                }
            }
        }
    }
}
