/* The analysis of a set of documents: references, selectors, and conflicts between documents.
 *
 * Flow:      a caller with all documents calls validate_set(). The server keeps an index, and calls
 *            validate_change() for an apply and validate_stored() for weft analyze.
 * Errors:    all problems are findings (mesh/format/finding_codes.c). Errors are a subset or a
 *            Gateway that is not there, and a change that takes a Credential from a Gateway. What
 *            leaves access wider than it was written is unsafe (mesh/format/findings.h). All
 *            others are warnings, since hosts and documents may come in any order.
 * Limits:    a document costs a few lookups. The workloads are listed once in a call, and only if
 *            a document needs them.
 */
#pragma once

#include "mesh/document/validate.h"

struct check;
struct credential;
struct derivation;
struct skipped_document;

enum workload_role { ROLE_OF_SERVICE = 1, ROLE_OF_GATEWAY = 2, ROLE_OF_ENTRY = 4 };

/* A service or gateway that a host has registered, or a WorkloadEntry. */
struct known_workload {
    enum workload_role role;
    struct str ns, name, account;
    struct labels labels;
    struct service_port *ports; /* with number and target_port */
    size_t port_count;
    struct str host;     /* its name; may be empty */
    bool is_on_loopback; /* its program listens only there */
};

/* What a change brings back from the history may be unsafe, as it was then. */
enum restoration {
    RESTORES_NOTHING,
    RESTORES_SOME, /* it must not make other documents unsafe */
    RESTORES_ALL,  /* all documents are then as they were in one revision */
};

/* Knowledge beyond the documents. Without a scope, undeclared hosts cause no warning. Each function
 * may be NULL; the checks that need it are then left out. */
struct validate_scope {
    const char *domain;         /* NULL: "cluster.local" */
    const char *trust_domain;   /* NULL: the same */
    const char *root_namespace; /* NULL: "istio-system" */
    /* The documents may be a part of a mesh: a missing one is only a warning, and any service may
     * be registered. */
    bool is_partial;
    /* Of an editor, with commas: what its change breaks in other namespaces is only a warning, so
     * that they cannot hold it up. Empty: all are its own. */
    struct str own_namespaces;
    const struct skipped_document *skipped; /* what was left out of the input (decode.h) */
    enum restoration restores;
    void *arg;
    bool (*knows_host)(void *arg, struct str fqdn, struct str ns); /* is the name registered? */
    bool (*has_member)(void *arg, struct str id); /* is a host with this ID in the mesh? */
    /* These two allocate in `a`, and return the count. */
    size_t (*service_ports)(void *arg, struct str fqdn, struct arena *a, struct service_port **out);
    size_t (*workloads)(void *arg, struct arena *a, struct known_workload **out);
    /* Iterate over the namespaces of the workloads that a Gateway selects, in which its Credentials
     * must exist. */
    bool (*gateway_ns)(void *arg, const struct object *gateway, size_t *i, struct str *ns);
    /* Checks of a Credential that need the certificate library. */
    void (*check_credential)(const struct check *c, const struct credential *k);
};

void validate_set(const struct object_list *all, const struct validate_scope *scope,
                  struct findings *f);

/* Documents by their names, hosts, selectors and ports. It borrows them. */
struct validate_index;
struct validate_index *validate_index_new(struct str domain);
void validate_index_free(struct validate_index *x);
void validate_index_set(struct validate_index *x, struct object *o, bool is_added);
/* Replace the derived documents in the index by those of `d`, which is of the index's documents.
 * The index borrows it; the previous one must still be alive. */
void validate_index_set_derivation(struct validate_index *x, const struct derivation *d);
/* Return the document of that kind and name, or NULL. */
struct object *validate_index_find(const struct validate_index *x, const struct object_meta *m);

/* Return the PeerAuthentication that is a floor for the namespace `ns`, or NULL. */
const struct object *validate_index_floor(const struct validate_index *x, struct str root_namespace,
                                          struct str ns);

/* Report what validate_set() would for `touched` after the change, and what the change breaks in
 * other documents. Names in `touched` must be distinct; its last `deletion_count` objects are
 * deleted. Unsafe findings become errors, also those that `f` has already, unless the change
 * restores them, or leaves a document as it is that had them before. The index is unchanged
 * afterwards. */
void validate_change(struct validate_index *index, const struct object_list *touched,
                     size_t deletion_count, const struct validate_scope *scope, struct findings *f);

/* Return whether the documents keep the limit of what they repeat (mesh/document/weight.h). Those
 * that an earlier release has stored may not. It takes time for all of them. `f` may be NULL. */
bool validate_repetition(const struct validate_index *index, const struct validate_scope *scope,
                         struct findings *f);

/* Report what validate_set() would for some documents of the index, or for copies of them. */
void validate_stored(const struct validate_index *index, const struct object_list *some,
                     const struct validate_scope *scope, struct findings *f);
/* Run only the checks that can give unsafe findings, for all documents of the index. `found` gets
 * the first such finding of each document, which is valid during the call. */
typedef void validate_unsafe_fn(void *arg, const struct object *o, const struct finding *x);
void validate_find_unsafe(const struct validate_index *index, const struct validate_scope *scope,
                          validate_unsafe_fn *found, void *arg);
