//! An open-loop load generator. Requests are due at a fixed rate, and latency counts from the time at which each
//! was due, so a proxy that stalls cannot hide the requests that it delays.

use crate::scenario::Scenario;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// Milliseconds after which a missing response is an error.
const RESPONSE_TIMEOUT: u16 = 10_000;

/// Sends `rate` requests per second for `seconds`. Returns their latencies in seconds.
///
/// # Errors
/// Fails unless each response has status 200 and arrives in one piece.
pub(crate) fn measure(port: u16, scenario: &Scenario, rate: f64, seconds: u32) -> io::Result<Vec<f64>> {
    let request = format!("GET {} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n", scenario.path);
    let epoll = Epoll::new(EpollCreateFlags::empty())?;
    let timer = TimerFd::new(ClockId::CLOCK_MONOTONIC, TimerFlags::empty())?;
    epoll.add(&timer, EpollEvent::new(EpollFlags::EPOLLIN | EpollFlags::EPOLLET, u64::MAX))?;
    // Each connection with the time at which its current request was due.
    let mut connections = Vec::new();
    for index in 0..scenario.connections {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        // A connection's first request may need a new connection to the server, so it is not timed.
        crate::stand::send_request(&mut stream, scenario, 0)?;
        epoll.add(&stream, EpollEvent::new(EpollFlags::EPOLLIN, index.into()))?;
        connections.push((stream, Duration::ZERO));
    }
    let mut idle: VecDeque<usize> = (0..connections.len()).collect();
    let (total, start) = ((rate * f64::from(seconds)) as usize, Instant::now());
    let (mut sent, mut latencies) = (0, Vec::with_capacity(total));
    let (mut events, mut buffer) = ([EpollEvent::empty(); 256], [0; 4096]);
    while latencies.len() < total {
        while let Some(&index) = idle.front().filter(|_| sent < total) {
            let due = Duration::from_secs_f64(sent as f64 / rate);
            if let Some(wait) = due.checked_sub(start.elapsed()).filter(|wait| !wait.is_zero()) {
                timer.set(Expiration::OneShot(wait.into()), TimerSetTimeFlags::empty())?;
                break;
            }
            connections[index].0.write_all(request.as_bytes())?;
            connections[index].1 = due;
            idle.pop_front();
            sent += 1;
        }
        let count = epoll.wait(&mut events, EpollTimeout::from(RESPONSE_TIMEOUT))?;
        if count == 0 {
            return Err(io::ErrorKind::TimedOut.into());
        }
        for data in events.iter().take(count).map(EpollEvent::data) {
            let Some((stream, due)) = connections.get_mut(data as usize) else { continue };
            let len = stream.read(&mut buffer)?;
            let head = buffer[..len.saturating_sub(scenario.body)].strip_prefix(b"HTTP/1.1 200 ");
            if !head.is_some_and(|head| head.ends_with(b"\r\n\r\n")) {
                return Err(io::Error::other("unexpected response"));
            }
            latencies.push(start.elapsed().saturating_sub(*due).as_secs_f64());
            idle.push_back(data as usize);
        }
    }
    Ok(latencies)
}
