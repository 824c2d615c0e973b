#include "proxy/worker/callers.h"

#include <errno.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/os/file.h"
#include "mesh/os/local_address.h"
#include "mesh/os/port_bind.h"
#include "proxy/wire/path.h"

#define PORT_TRIES 64u
#define BUSY_COUNT 65536u

#define FIRST_LINUX 32768u /* the default ephemeral ports of Linux */
#define LAST_LINUX  60999u
#define FIRST_IANA  49152u /* those of Windows, macOS and the BSDs, up to 65535 */
#define RANGES_MAX  4u

/* The ports first, first + step, ... up to last. */
struct port_choice {
    unsigned first, last, step;
};

/* ---- who is connected ---- */

static uint16_t read_first_ephemeral(void)
{
    uint64_t first = FIRST_LINUX;
    struct err ignored; /* the default holds */
    struct str text, word;
    struct buf b;

    buf_init(&b, 64);
    if (file_read("/proc/sys/net/ipv4/ip_local_port_range", &b, &ignored) == 0) {
        text = buf_str(&b);
        if (!str_cut(&text, '\t', &word) || !str_uint(word, FIRST_LINUX, LAST_LINUX, &first))
            first = FIRST_LINUX;
    }
    buf_done(&b);
    return (uint16_t)first;
}

void callers_init(struct callers *c)
{
    /* untouched pages cost nothing */
    c->busy = mem_zalloc(BUSY_COUNT * sizeof(*c->busy));
    c->uses_low = mem_zalloc(BUSY_COUNT * sizeof(*c->uses_low));
    c->first_ephemeral = read_first_ephemeral();
}

void callers_done(struct callers *c)
{
    mem_free((void *)(uintptr_t)c->busy);
    mem_free((void *)(uintptr_t)c->uses_low);
}

static _Atomic uint16_t *busy_at(const struct callers *c, const struct addr *caller)
{
    return &c->busy[addr_hash(caller) % BUSY_COUNT];
}

void callers_enter(struct callers *c, const struct addr *caller)
{
    if (caller->family)
        atomic_fetch_add_explicit(busy_at(c, caller), 1, memory_order_relaxed);
}

void callers_leave(struct callers *c, const struct addr *caller)
{
    if (caller->family)
        atomic_fetch_sub_explicit(busy_at(c, caller), 1, memory_order_relaxed);
}

/* ---- what an application will see ---- */

/* An address by which other hosts reach this one; family 0 if there is none. */
static struct addr own_address(uint8_t family)
{
    struct addr found = {0}, one;
    struct ifaddrs *all = NULL;

    if (getifaddrs(&all) < 0)
        return found;
    for (const struct ifaddrs *i = all; i && found.family == 0; i = i->ifa_next) {
        if (i->ifa_addr && addr_from_sockaddr(i->ifa_addr, &one) && one.family == family &&
            !addr_is_loopback(&one) && !addr_is_link_local(&one))
            found = one;
    }
    freeifaddrs(all);
    return found;
}

/* The source address for a caller of the other address family. */
static struct addr placeholder_address(const struct addr *caller)
{
    struct addr a = {.family = 4, .ip = {192, 0, 0, 8}};

    if (caller->family == 6)
        return a;
    a = (struct addr){.family = 6, .ip = {1}};
    memcpy(a.ip + 12, caller->ip, 4);
    return a;
}

static uint64_t hidden_key(const struct addr *app)
{
    return (uint64_t)addr_hash(app) << 1 | 1;
}

void callers_hide(struct callers *c, const struct addr *apps, size_t count)
{
    for (size_t i = 0; i < CALLERS_HIDDEN_MAX; i++)
        atomic_store_explicit(&c->hidden[i], i < count ? hidden_key(&apps[i]) : 0,
                              memory_order_relaxed);
}

static bool is_hidden(const struct callers *c, const struct addr *app)
{
    for (size_t i = 0; i < CALLERS_HIDDEN_MAX; i++) {
        uint64_t key = atomic_load_explicit(&c->hidden[i], memory_order_relaxed);

        if (key == 0)
            return false;
        if (key == hidden_key(app) || key == hidden_key(&(struct addr){.port = app->port}))
            return true;
    }
    return false;
}

struct addr callers_source(const struct callers *c, const struct addr *caller,
                           const struct addr *at, const struct addr *app)
{
    struct addr source = {0};

    if (caller->family == 0 || addr_is_loopback(caller))
        return source;
    if (atomic_load_explicit(&c->mark, memory_order_relaxed) && !addr_is_link_local(caller) &&
        !is_hidden(c, app)) {
        source = *caller;
    } else if (addr_is_loopback(app)) {
        source =
            at->family == app->family && !addr_is_loopback(at) ? *at : own_address(app->family);
        if (source.family == 0)
            /* binding fails, so a remote caller never appears local */
            source = placeholder_address(caller);
    }
    source.port = 0;
    return source;
}

struct addr callers_routable(const struct addr *source)
{
    struct addr own;

    if (source->family == 0 || local_address_towards(source, &own))
        return *source;
    if (source->family == 4)
        return (struct addr){.family = 4, .ip = {192, 0, 0, 8}};
    own = (struct addr){.family = 6, .ip = {1}};
    memcpy(own.ip + 8, source->ip + 8, 8);
    return own;
}

/* ---- dialling ---- */

static int bind_to(int fd, const struct addr *a)
{
    struct sockaddr_storage sa;
    socklen_t bytes = addr_to_sockaddr(a, &sa);

    return bind(fd, (struct sockaddr *)&sa, bytes);
}

static int connect_to(int fd, const struct addr *a)
{
    struct sockaddr_storage sa;
    socklen_t bytes = addr_to_sockaddr(a, &sa);

    return connect(fd, (struct sockaddr *)&sa, bytes) == 0 ? 0 : errno;
}

/* Is a socket listening at this address? */
static bool has_listener(const struct addr *a)
{
    int fd = port_open_outgoing(a->family, 0), one = 1;
    bool taken;

    if (fd < 0)
        return false;
    taken = (a->family == 4 || setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &one, sizeof(one)) == 0) &&
            bind_to(fd, a) < 0 && errno == EADDRINUSE;
    (void)close(fd);
    return taken;
}

/* Connect from `source`, an address of this host with port 0; family 0: from any. */
static int dial_own(const struct addr *source, const struct addr *app, uint32_t mark, int *error)
{
    int fd = port_open_outgoing(app->family, mark), one = 1;

    if (fd < 0) {
        *error = errno;
        return -1;
    }
    if (source->family)
        /* connect() can share ports that bind() cannot */
        (void)setsockopt(fd, SOL_IP, IP_BIND_ADDRESS_NO_PORT, &one, sizeof(one));
    if (source->family && bind_to(fd, source) < 0)
        *error = errno;
    else
        *error = connect_to(fd, app);
    return fd;
}

static int dial_from_port(struct addr source, const struct addr *app, uint32_t mark, int *error)
{
    int fd = port_open_outgoing(app->family, mark), one = 1;

    if (fd < 0) {
        *error = errno;
        return -1;
    }
    /* Without capture the source is an address of this host, and the capability is missing. */
    if (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one)) < 0 ||
        (mark &&
         setsockopt(fd, app->family == 4 ? SOL_IP : SOL_IPV6,
                    app->family == 4 ? IP_TRANSPARENT : IPV6_TRANSPARENT, &one, sizeof(one)) < 0) ||
        bind_to(fd, &source) < 0)
        *error = errno;
    else
        *error = connect_to(fd, app);
    return fd;
}

static int dial_from_ranges(struct callers *c, struct addr source, const struct port_choice *ranges,
                            size_t count, const struct addr *to, uint32_t mark, int *error)
{
    int fd = -1;

    *error = EADDRNOTAVAIL;
    for (size_t i = 0; i < PORT_TRIES * count; i++) {
        const struct port_choice *r = &ranges[i / PORT_TRIES];
        unsigned next = atomic_fetch_add_explicit(&c->next_port, 1, memory_order_relaxed);

        if (r->first > r->last)
            continue;
        source.port = (uint16_t)(r->first + next % ((r->last - r->first) / r->step + 1) * r->step);
        if (atomic_load_explicit(busy_at(c, &source), memory_order_relaxed))
            continue;
        if (fd >= 0)
            (void)close(fd); /* the port is in use */
        fd = dial_from_port(source, to, mark, error);
        if (*error != EADDRINUSE && *error != EADDRNOTAVAIL)
            break;
    }
    return fd;
}

/* Linux gives connections the ports of one parity until these are used up, so the other parity is
 * tried first. The ports above its default range suit a caller who is known to use that range, and
 * those below the range of IANA suit the others. No range goes below this host's ephemeral ports,
 * where programs expect to be able to listen. */
static size_t choose_ranges(struct callers *c, struct addr caller, struct port_choice *out)
{
    const unsigned odd = !(caller.port & 1), first = c->first_ephemeral;
    const struct port_choice above = {62000 + odd, 65535, 2},
                             below = {first + ((first ^ odd) & 1), FIRST_IANA - 1, 2};
    bool is_low = caller.port < FIRST_IANA;
    atomic_bool *uses_low;

    caller.port = 0;
    uses_low = &c->uses_low[addr_hash(&caller) % BUSY_COUNT];
    if (is_low)
        atomic_store_explicit(uses_low, true, memory_order_relaxed);
    is_low = atomic_load_explicit(uses_low, memory_order_relaxed);
    out[0] = is_low ? above : below;
    out[1] = is_low ? below : above;
    out[2] = (struct port_choice){below.first, 65535, 2};
    out[3] = (struct port_choice){first, 65535, 1};
    return 4;
}

/* The C library and the kernel's NFS client take reserved ports from 600 and 665 on. */
static const struct port_choice reserved_in[] = {{512, 599, 1}, {600, CALLERS_RESERVED_MAX, 1}};
static const struct port_choice reserved_out[] = {{665, CALLERS_RESERVED_MAX, 1}, {512, 664, 1}};

/* -1: no reserved port is free, or the agent may not bind one. */
static int dial_reserved(struct callers *c, const struct addr *source,
                         const struct port_choice ranges[2], const struct addr *to, uint32_t mark,
                         int *error)
{
    int fd = dial_from_ranges(c, *source, ranges, 2, to, mark, error);

    if (fd < 0 ||
        (*error != EADDRINUSE && *error != EADDRNOTAVAIL && *error != EACCES && *error != EPERM))
        return fd;
    (void)close(fd); /* it never connected */
    return -1;
}

int callers_dial(struct callers *c, const struct addr *source, const struct addr *at,
                 const struct addr *app, uint32_t mark, int *error)
{
    uint32_t foreign = atomic_load_explicit(&c->mark, memory_order_relaxed);
    struct addr from = *source, to = *app;
    struct port_choice ranges[RANGES_MAX];
    int fd = -1;

    if (from.family && from.family != to.family && at->family == from.family &&
        !addr_is_loopback(&to)) {
        struct addr other = *at;

        other.port = to.port;
        if (has_listener(&other))
            to = other;
    }
    if (from.family && from.family != to.family)
        from = placeholder_address(&from);
    from.port = source->port;
    if (foreign && local_address_exists(&from))
        foreign = 0;
    if (from.family && callers_is_reserved(&from))
        fd = dial_reserved(c, &from, reserved_in, &to, foreign ? foreign : mark, error);
    if (fd >= 0)
        return fd;
    if (from.family && foreign)
        return dial_from_ranges(c, from, ranges, choose_ranges(c, from, ranges), &to, foreign,
                                error);
    from.port = 0;
    return dial_own(&from, &to, mark, error);
}

int callers_dial_agent(const struct addr *to, uint32_t mark, int *error)
{
    const int segment_bytes = PATH_SAFE_SEGMENT_BYTES;
    int fd = port_open_outgoing(to->family, mark);

    if (fd < 0) {
        *error = errno;
        return -1;
    }
    /* The connection works without it. */
    (void)setsockopt(fd, IPPROTO_TCP, TCP_MAXSEG, &segment_bytes, sizeof(segment_bytes));
    *error = connect_to(fd, to);
    return fd;
}

int callers_dial_out(struct callers *c, const struct addr *caller, bool keeps_address,
                     const struct addr *to, uint32_t mark, int *error)
{
    bool is_reserved = callers_is_reserved(caller);
    struct addr from = {.family = to->family};
    int fd = -1;

    keeps_address &= caller->family == to->family && !addr_is_loopback(caller);
    if ((!is_reserved && !keeps_address) || !local_address_exists(caller))
        return dial_own(&(struct addr){0}, to, mark, error);
    if (keeps_address)
        from = *caller;
    from.port = 0;
    if (is_reserved)
        fd = dial_reserved(c, &from, reserved_out, to, mark, error);
    return fd >= 0 ? fd : dial_own(&from, to, mark, error);
}
