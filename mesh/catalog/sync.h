/* The framing, the resources and the registrations that server and agent exchange.
 * docs/development/protocol.md describes the protocol, and message.h is the codec of its messages.
 *
 * Ownership: framing borrows; decode copies into the arena given.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/base/hash.h"
#include "mesh/base/map.h"
#include "mesh/schema/model.h"

/* Framing; proxy/rpc/frame.h cuts frames off a connection. sync_frame_size: bytes of the body
 * behind these four. */
#define SYNC_HEAD_BYTES 4
size_t sync_frame_size(const char head[SYNC_HEAD_BYTES]);
void sync_frame(struct buf *out, struct str body);

/* One resource as it is sent: canonical JSON text, never changed, shared by all sets that hold it.
 */
struct resource {
    unsigned refs;
    bool is_unpacked;         /* resources_pack has left it as it is, and need not try again */
    uint8_t hash[HASH_BYTES]; /* of key and text */
    size_t n, key_n;
    /* the cached result of catalog_read(); NULL until then, or for kinds that are not cached */
    struct read_resource *read;
    char json[]; /* NUL-ended, and behind it the key */
};
/* Copy the key and the text. The caller gets the only reference. */
struct resource *resource_new(struct str key, struct str json);
struct resource *resource_ref(struct resource *r);
void resource_unref(struct resource *r); /* NULL is fine */
struct str resource_key(const struct resource *r);
bool resource_is(const struct resource *r, struct str json);
bool resource_same(const struct resource *a, const struct resource *b); /* either may be NULL */
/* Extend a digest by one resource. Call it in the order of the keys. */
void resource_digest(const struct resource *r, uint8_t digest[HASH_BYTES]);

/* The set of resources that one agent holds (or that the server means it to hold). */
struct resources {
    struct map by_key; /* key -> struct resource *, a reference each */
    /* On an agent, further resources in packed form (service_table.h). After a change, call
     * resources_pack() before the set is read or copied. */
    struct service_table *known;
    struct map deleted; /* set of deleted keys that may still have a packed row */
};
void resources_init(struct resources *r);
void resources_done(struct resources *r);
void resources_put(struct resources *r, struct str key, struct str json); /* copies */
/* takes a reference of its own */
void resources_add(struct resources *r, struct str key, struct resource *one);
void resources_del(struct resources *r, struct str key);
/* `to` must have no packed rows. */
void resources_copy(struct resources *to, const struct resources *from);
void resources_digest(const struct resources *r, struct buf *hex);
/* {"epoch":..,"revision":..,"items":{key: value}}: the file an agent keeps, and back. */
void resources_write(const struct resources *r, struct str epoch, uint64_t revision,
                     struct buf *out);
int resources_read(struct str json, struct resources *out, struct str *epoch, uint64_t *revision,
                   struct arena *a, struct err *err) MUST_USE;

/* Resources <-> catalog. Reading validates everything; findings name the resource. */
int catalog_read(const struct resources *r, struct catalog *out, struct findings *f) MUST_USE;
void catalog_init(struct catalog *c);
void catalog_done(struct catalog *c);
void catalog_write_service(const struct service *s, struct buf *json);
void catalog_write_endpoints(struct workload *const *workloads, size_t count, struct buf *json);
/* Write all workloads in one list, for display. */
void catalog_write_workloads(struct workload *const *workloads, size_t count, struct buf *json);
void catalog_write_members(const struct service *s, struct buf *json);
void catalog_write_gateways(const struct catalog *c, struct str network, struct buf *json);
/* `json` is from catalog_write_members() for the service with this key. */
void catalog_add_members(struct catalog *c, struct str service, struct str json);
void catalog_settle_members(struct catalog *c); /* once all were added */

/* Registrations, as sent in hello and register. */
void sync_write_registration(const struct local_service *s, struct buf *json);
/* The same with the promotion to an exclusive role (role_holder.h), unless that is NULL. */
struct promotion;
void sync_write_claim(const struct local_service *s, const struct promotion *p, struct buf *json);
/* Read it from a registration. Without one, `out` stays as it is. */
void sync_read_promotion(const struct node *n, struct promotion *out);
int sync_read_registration(const struct node *n, struct arena *a, struct local_service *out,
                           struct err *err) MUST_USE;
