#include "proxy/worker/protocol_hints.h"

#include "mesh/base/limits.h"

#define VALUE_BITS 3u /* the lowest */

static atomic_uint_least64_t *slot_of(atomic_uint_least64_t *slots, uint64_t hash)
{
    return &slots[(hash >> 2) % PROTOCOL_HINTS_SLOTS];
}

/* 0 if the slot holds nothing for this hash. */
static unsigned value_of(uint64_t word, uint64_t hash)
{
    return ((word ^ hash) & ~(uint64_t)VALUE_BITS) == 0 ? (unsigned)(word & VALUE_BITS) : 0;
}

static unsigned get(const atomic_uint_least64_t *slots, uint64_t hash)
{
    return value_of(
        atomic_load_explicit(&slots[(hash >> 2) % PROTOCOL_HINTS_SLOTS], memory_order_relaxed),
        hash);
}

static void set(atomic_uint_least64_t *slots, uint64_t hash, unsigned value)
{
    if (get(slots, hash) != value) /* avoid invalidating the cache line */
        atomic_store_explicit(slot_of(slots, hash), (hash & ~(uint64_t)VALUE_BITS) | value,
                              memory_order_relaxed);
}

void protocol_hints_note(struct protocol_hints *s, const struct addr *service,
                         enum first_sender who)
{
    set(s->services, addr_hash(service), who);
}

enum first_sender protocol_hints_first_sender(const struct protocol_hints *s,
                                              const struct addr *service)
{
    return (enum first_sender)get(s->services, addr_hash(service));
}

void protocol_hints_note_answer(struct protocol_hints *s, const struct addr *service)
{
    set(s->answering, addr_hash(service), true);
}

bool protocol_hints_answers(const struct protocol_hints *s, const struct addr *service)
{
    return get(s->answering, addr_hash(service));
}

static uint64_t hash_of_ip(const struct addr *a)
{
    struct addr ip = *a;

    ip.port = 0;
    return addr_hash(&ip);
}

void protocol_hints_note_caller(struct protocol_hints *s, const struct addr *caller,
                                enum caller_kind how)
{
    uint64_t hash = hash_of_ip(caller);

    set(s->callers, hash, get(s->callers, hash) | how);
}

/* A TLS client sends its ClientHello at once, but it can be lost or delayed. If the client were
 * taken for plaintext, the server's greeting would break the handshake. */
int64_t protocol_hints_silence_ms(const struct protocol_hints *s, const struct addr *service,
                                  bool is_tcp, const struct addr *caller)
{
    static const int64_t waits[] = {
        LIMIT_SILENT_MS, [CALLER_PLAIN] = LIMIT_SILENT_MS, [CALLER_MESH] = LIMIT_SILENT_MESH_MS,
        [CALLER_PLAIN | CALLER_MESH] = LIMIT_SILENT_MIXED_MS};
    enum first_sender first =
        is_tcp ? FIRST_SENDER_SERVER : protocol_hints_first_sender(s, service);
    int64_t wait = first == FIRST_SENDER_UNKNOWN ? LIMIT_SILENT_UNKNOWN_MS : LIMIT_SILENT_PLAIN_MS;

    if (first == FIRST_SENDER_CLIENT)
        return 0;
    return caller ? MAX(wait, waits[get(s->callers, hash_of_ip(caller))]) : wait;
}
