//! File descriptors that come from outside the process.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};

/// Duplicates the descriptor `number`, such as one inherited at startup. The original stays with its owner.
///
/// # Errors
/// Fails if `number` is not open, or at the descriptor limit.
pub fn duplicate(number: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: the call takes only integers, and the kernel validates `number`.
    let copy = unsafe { libc::fcntl(number, libc::F_DUPFD_CLOEXEC, 3) };
    if copy < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor has just been created, so it has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(copy) })
}

/// Returns the inode number of a socket, which all its descriptors have in common, in any process.
///
/// # Errors
/// Fails if `socket` is another kind of file.
pub fn socket_inode(socket: &impl std::os::fd::AsFd) -> io::Result<u64> {
    let status = nix::sys::stat::fstat(socket)?;
    if status.st_mode & libc::S_IFMT != libc::S_IFSOCK {
        return Err(nix::errno::Errno::ENOTSOCK.into());
    }
    Ok(status.st_ino)
}

/// Receives one message of up to `max_bytes` bytes with up to `max_fds` file descriptors. The result
/// also reports whether descriptors were dropped, for example at the descriptor limit.
///
/// # Errors
/// Returns the error from `recvmsg`.
pub fn receive(socket: BorrowedFd<'_>, max_bytes: usize, max_fds: usize) -> io::Result<Received> {
    let payload_len = u32::try_from(max_fds * size_of::<RawFd>()).map_err(io::Error::other)?;
    // SAFETY: `CMSG_SPACE` is pure arithmetic.
    let space = unsafe { libc::CMSG_SPACE(payload_len) } as usize;
    // Most messages are far below the limit, so zeroing the buffer would cost more than receiving.
    let mut bytes = Vec::<u8>::with_capacity(max_bytes);
    // Use `u64` elements, so that the buffer is aligned for `cmsghdr`.
    let mut control = vec![0_u64; space.div_ceil(size_of::<u64>())];

    let mut vector = libc::iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: max_bytes };
    // SAFETY: all zeros is a valid `msghdr`.
    let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
    message.msg_iov = &mut vector;
    message.msg_iovlen = 1;
    message.msg_control = control.as_mut_ptr().cast();
    message.msg_controllen = space;

    // SAFETY: `message` points to one `iovec` and one control buffer, which outlive the call and
    // have the stated lengths.
    let length = unsafe { libc::recvmsg(socket.as_raw_fd(), &mut message, libc::MSG_CMSG_CLOEXEC) };
    let length = usize::try_from(length).map_err(|_| io::Error::last_os_error())?;
    // SAFETY: the kernel has written `length` bytes, and the capacity is at least `max_bytes`.
    unsafe { bytes.set_len(length.min(max_bytes)) };

    let mut fds = Vec::new();
    // SAFETY: the kernel has filled the control buffer and set its length in `message`. The result
    // is null or points into that buffer.
    let mut header = unsafe { libc::CMSG_FIRSTHDR(&message) };
    while !header.is_null() {
        // SAFETY: `header` is not null, so it points to a complete header inside the control
        // buffer.
        let cmsg = unsafe { &*header };
        if cmsg.cmsg_level == libc::SOL_SOCKET && cmsg.cmsg_type == libc::SCM_RIGHTS {
            // SAFETY: the payload of an `SCM_RIGHTS` message is an array of descriptors that fills
            // `cmsg_len` after the header.
            let data = unsafe { libc::CMSG_DATA(header) }.cast::<RawFd>();
            // SAFETY: `CMSG_LEN` is pure arithmetic.
            let header_len = unsafe { libc::CMSG_LEN(0) } as usize;
            for index in 0..(cmsg.cmsg_len - header_len) / size_of::<RawFd>() {
                // SAFETY: `index` is less than the number of descriptors, and the read tolerates
                // misalignment. The kernel created the descriptor for this call, so it has no other owner.
                fds.push(unsafe { OwnedFd::from_raw_fd(data.add(index).read_unaligned()) });
            }
        }
        // SAFETY: `header` lies inside the control buffer of `message`. The result is null or
        // points into that buffer.
        header = unsafe { libc::CMSG_NXTHDR(&message, header) };
    }
    Ok(Received { bytes, fds, fds_truncated: message.msg_flags & libc::MSG_CTRUNC != 0 })
}

/// A message returned by [`receive`].
pub struct Received {
    pub bytes: Vec<u8>,
    pub fds: Vec<OwnedFd>,
    pub fds_truncated: bool,
}
