/* The whole mesh as one catalog, brought up to date after changes.
 *
 * Flow:      it follows the documents and the registry in the store. Changes that come close
 *            together are published as one, and the listeners are told which names they touch.
 * Ownership: server.c owns it. A listener belongs to whoever added it.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "mesh/kinds/kinds.h"

struct catalog;
struct derivation;
struct marks;
struct object;
struct object_list;
struct registered;
struct change_set;
struct validate_index;
struct view_cache;

struct publish_listener {
    struct list_node link; /* list_remove ends the listening */
    /* With `is_check`, the catalog was rebuilt from scratch, and every view must be compared. */
    void (*on_published)(void *arg, const struct change_set *touched, bool is_check);
    /* True if a host has a view that changes could make stale. NULL means never. */
    bool (*has_readers)(void *arg);
    void *arg;
};

/* Turns the documents into the objects that hosts get, in `arena`. Returns their number. */
typedef size_t publish_complete_fn(void *arg, struct object *const *documents, size_t count,
                                   struct arena *arena, struct object ***out);

struct publish *publish_new(struct server_state *s, struct err *err) MUST_USE;
void publish_free(struct publish *p); /* NULL is fine */
void publish_listen(struct publish *p, struct publish_listener *l);
/* Only one such function can be set. With NULL, documents are published unchanged. */
void publish_set_complete(struct publish *p, publish_complete_fn *fn, void *arg);

/* Schedule a publication for a change that is not in the store. */
void publish_soon(struct publish *p);
/* The same, when the presence of a host has changed. */
void publish_host_soon(struct publish *p, struct str id);
/* The same, but rebuild the catalog from scratch and send it to every host whose view differs. */
void publish_rebuild_soon(struct publish *p);
/* Bring the catalog up to date. Listeners are still told later. */
int publish_now(struct publish *p, struct err *err);

const struct catalog *publish_catalog(const struct publish *p);
struct view_cache *publish_views(const struct publish *p);  /* what views of the catalog share */
const struct marks *publish_marks(const struct publish *p); /* marks.h */
/* The catalog that these documents would give with the hosts of the current one. Nothing is stored
 * or sent. `out` is initialized, and borrows the documents. */
void publish_forecast(struct publish *p, const struct object_list *documents, struct catalog *out);
/* Store the virtual addresses that these documents need. Publishing only reads addresses; the
 * writer allocates any missing ones afterwards. */
void publish_reserve(struct publish *p, struct object *const *documents, size_t count);
/* The revision of which the listeners were last told. */
uint64_t publish_revision(const struct publish *p);
/* Has nothing changed since then? */
bool publish_is_settled(const struct publish *p);
/* Is a publication scheduled? */
bool publish_is_pending(const struct publish *p);
/* True if a service got no virtual address because all were in use. A rebuild tries again. Only the
 * writer knows this. */
bool publish_lacks_addresses(const struct publish *p);

/* The services of all hosts that are not withdrawn, and those of one. Both return the count. */
size_t publish_registered(struct publish *p, struct arena *a, struct registered **out);
size_t publish_offered(struct publish *p, struct str host_id, struct arena *a,
                       struct registered **out);
/* The first of these as of the catalog, which reads nothing from the store. */
size_t publish_catalog_rows(struct publish *p, struct arena *a, const struct registered **out);
/* The decoded documents of the head, published or not, as they were applied. */
struct object *const *publish_objects(struct publish *p, size_t *count);
/* The same as hosts get them: those of the Kubernetes Gateway API are replaced by derived ones. */
struct object *const *publish_rules(struct publish *p, size_t *count);
const struct derivation *publish_derivation(struct publish *p);
/* It has the documents of both lists. */
struct validate_index *publish_index(struct publish *p);
/* Return the document with that name in the root namespace, or NULL. */
const struct object *publish_find_global(struct publish *p, enum kind_id kind, struct str name);
struct documents *publish_documents(struct publish *p);
