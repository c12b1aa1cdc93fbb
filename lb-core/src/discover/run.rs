//! The task of a `discover` line: it asks the directory, and has the backend changed. Without an answer the servers stay.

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

/// Takes steps in the plan that runs, as long as it has the line.
pub(crate) type Maker = Rc<dyn Fn(&Arc<Discovery>, Vec<Step>)>;

/// How long a directory that does not answer is left alone: at first, and at most.
const AGAIN: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(15));
/// The shortest time between two answers that count: changes that come in a row are made together.
const CALM: Duration = Duration::from_millis(200);
/// How often it is looked whether the last connection to a server that leaves has ended.
const LEAVING: Duration = Duration::from_secs(1);

/// The tasks of the plan that runs.
#[derive(Default)]
pub(crate) struct Tasks(Vec<(Arc<Discovery>, JoinHandle<()>)>);

impl Tasks {
    /// Starts the tasks of new lines, and ends those of lines that are gone.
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

/// Each source, by the name of its file.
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

/// The directory's next answer. Servers that leave are deleted meanwhile.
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
