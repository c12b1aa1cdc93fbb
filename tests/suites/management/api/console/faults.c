/* A preloaded library that gives one node a wrong clock, or cuts it off, without privileges.
 *
 * $LB_TEST_CLOCK_OFFSET seconds are added to the time of day. While the file $LB_TEST_CUT exists, nothing is received
 * on a socket that is bound or connected to the IPv4 address $LB_TEST_LINKS. */
#undef _FORTIFY_SOURCE /* It would define `recv` and `recvfrom` too. */
#include <arpa/inet.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long clock_offset;
static const char *cut_file;
static in_addr_t links;

__attribute__((constructor)) static void read_settings(void) {
    const char *offset = getenv("LB_TEST_CLOCK_OFFSET");
    const char *address = getenv("LB_TEST_LINKS");
    if (offset) clock_offset = atol(offset);
    if (!address) return;
    links = inet_addr(address);
    cut_file = getenv("LB_TEST_CUT");
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, clock, now);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) now->tv_sec += clock_offset;
    return result;
}

static int is_link_address(long call, int socket) {
    struct sockaddr_in address = {0};
    socklen_t length = sizeof address;
    if (syscall(call, socket, &address, &length) != 0) return 0;
    return address.sin_family == AF_INET && address.sin_addr.s_addr == links;
}

static int is_cut(int socket) {
    if (!cut_file || access(cut_file, F_OK) != 0) return 0;
    return is_link_address(SYS_getsockname, socket) || is_link_address(SYS_getpeername, socket);
}

/* Rust reads streams with `recv`. */
ssize_t recv(int socket, void *buffer, size_t length, int flags) {
    if (!is_cut(socket)) return syscall(SYS_recvfrom, socket, buffer, length, flags, NULL, NULL);
    errno = EHOSTUNREACH;
    return -1;
}

/* Rust reads datagrams with `recvfrom`. */
ssize_t recvfrom(int socket, void *buffer, size_t length, int flags, struct sockaddr *from, socklen_t *from_length) {
    ssize_t result;
    do result = syscall(SYS_recvfrom, socket, buffer, length, flags, from, from_length);
    while (result > 0 && is_cut(socket));
    return result;
}
