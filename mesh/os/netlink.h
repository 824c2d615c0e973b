/* Messages to and from the kernel (netlink(7)): their framing, their attributes, and one request
 * with its replies. Debian has no static archive of libmnl, which the single-file build would need.
 *
 * Ownership: messages live in the caller's memory, aligned to four bytes. Whoever writes one has
 *            made room for it.
 * Errors:    errno. Reading never leaves the bounds of a message; a cut-off end is ignored.
 * Threads:   any; one for each socket.
 */
#pragma once

#include <linux/netlink.h>

#include "mesh/base/base.h"

/* Results of callbacks and of the functions that call them. */
enum { NL_FAILED = -1, NL_DONE = 0, NL_MORE = 1 };

typedef int nl_message_fn(const struct nlmsghdr *h, void *arg);
typedef int nl_attribute_fn(const struct nlattr *a, void *arg);

/* ---- writing ---- */

struct nlmsghdr *nl_begin(void *room);
void *nl_add_header(struct nlmsghdr *h, size_t size); /* the family's own, zeroed */
void nl_add(struct nlmsghdr *h, uint16_t type, size_t size, const void *value);
void nl_add_u8(struct nlmsghdr *h, uint16_t type, uint8_t value);
void nl_add_u32(struct nlmsghdr *h, uint16_t type, uint32_t value);
struct nlattr *nl_nest_begin(struct nlmsghdr *h, uint16_t type);
void nl_nest_end(struct nlmsghdr *h, struct nlattr *nest);

/* ---- reading ---- */

bool nl_is_whole(const struct nlmsghdr *h, size_t received);
const void *nl_body(const struct nlmsghdr *h);
size_t nl_body_size(const struct nlmsghdr *h);

uint16_t nl_type(const struct nlattr *a);
uint16_t nl_size(const struct nlattr *a);
const void *nl_value(const struct nlattr *a);
/* A value of another size reads as 0, and one that does not end with a NUL as "". */
uint8_t nl_u8(const struct nlattr *a);
uint32_t nl_u32(const struct nlattr *a);
uint64_t nl_u64(const struct nlattr *a);
const char *nl_text(const struct nlattr *a);

/* These stop at the first result other than NL_MORE, and return it. `skip` is the size of the
 * family's header. */
int nl_each_attribute(const struct nlmsghdr *h, size_t skip, nl_attribute_fn *each, void *arg);
int nl_each_nested(const struct nlattr *nest, nl_attribute_fn *each, void *arg);
/* An acknowledgement and the end of a dump give NL_DONE. The kernel's error gives NL_FAILED, and so
 * does a dump that a change has interrupted (EINTR). `each` may be NULL. */
int nl_each_message(const void *datagram, size_t size, nl_message_fn *each, void *arg);

/* ---- sockets ---- */

/* Return a socket that is closed on exec, or -1. `groups` are the events that it receives. */
int nl_open(int protocol, bool blocks, uint32_t groups) MUST_USE;

/* Send one message about routes or netfilter, by the deputy if there is one and the message needs
 * CAP_NET_ADMIN (deputy.h). Returns 0 or -1. */
int nl_send(int fd, const struct nlmsghdr *h);
/* Send with this process's capabilities, whoever has opened the socket. Returns 0 or -1. */
int nl_send_to_kernel(int fd, const void *bytes, size_t size);

/* Send a request and pass its replies to `each`. Replies with another sequence number are skipped.
 * Returns 0 or -1. */
int nl_request(int fd, const struct nlmsghdr *h, nl_message_fn *each, void *arg);
