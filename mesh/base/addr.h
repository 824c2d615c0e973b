/* IP addresses, ports and CIDR blocks. Values, compared by content; IPv4-mapped IPv6 is
 * folded to IPv4 by addr_from_sockaddr, so that one peer has one address. */
#pragma once

#include <sys/socket.h>

#include "mesh/base/base.h"
#include "mesh/base/buf.h"
#include "mesh/base/str.h"

struct addr {
    uint8_t family; /* 0 none, 4, 6; ADDR_SOCKET: a unix socket, `ip` is a digest of its path */
    uint16_t port;  /* host byte order; 0 if there is none */
    uint8_t ip[16]; /* network order; IPv4 uses the first four, the rest are 0 */
    uint32_t zone;  /* index of the interface, for a link-local address of IPv6 that a socket is to reach; else 0 */
};

struct cidr {
    struct addr base; /* port 0, host bits 0 */
    uint8_t bits;
};

#define ADDR_SOCKET   1
#define ADDR_TEXT_MAX 64 /* "[...]:65535" with the NUL */

bool addr_parse_ip(struct str s, struct addr *out) MUST_USE;   /* no port, no brackets, no zone */
bool addr_parse(struct str s, struct addr *out) MUST_USE;      /* 1.2.3.4:80 or [::1]:80 */
struct addr addr_of_socket(struct str path);                  /* to tell it apart: it cannot be dialled */
bool cidr_parse(struct str s, struct cidr *out) MUST_USE;      /* 10.0.0.0/8; a bare IP is /32 or /128 */
bool cidr_has(const struct cidr *c, const struct addr *a);
bool addr_eq(const struct addr *a, const struct addr *b);      /* address and port */
bool addr_same_ip(const struct addr *a, const struct addr *b); /* address alone */
int addr_order(const struct addr *a, const struct addr *b);    /* < 0, 0, > 0: by family, address and port */
/* addr_order for qsort and bsearch. */
int addr_compare(const void *a, const void *b);
struct addr addr_with_port(struct addr a, uint16_t port);
bool addr_is_loopback(const struct addr *a);
bool addr_is_any(const struct addr *a);
bool addr_is_link_local(const struct addr *a); /* of IPv6: means something on one interface alone */
bool addr_is_reachable(const struct addr *a);  /* from other hosts: no loopback, link-local, multicast or unspecified address */
bool addr_is_virtual(const struct addr *a);    /* in 240.240.0.0/16 or 2001:2::/48, where services have addresses of their own */
uint64_t addr_hash(const struct addr *a);
void addr_fold(struct addr *a); /* ::ffff:1.2.3.4, as sockets of both families have it, becomes 1.2.3.4 */

/* With the port, or without if it is 0. `text` has ADDR_TEXT_MAX bytes; returns it. */
const char *addr_format(const struct addr *a, char *text);
const char *addr_format_ip(const struct addr *a, char *text);

socklen_t addr_to_sockaddr(const struct addr *a, struct sockaddr_storage *out);
bool addr_from_sockaddr(const struct sockaddr *sa, struct addr *out) MUST_USE;
