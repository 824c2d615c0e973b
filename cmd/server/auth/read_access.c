#include "cmd/server/auth/read_access.h"

#include "mesh/base/text.h"
#include "mesh/document/redact.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/schema/namespace_list.h"
#include "store/records/registry.h"

bool read_access_allows(const struct api_caller *c, struct str ns)
{
    return !c->reads_own || namespace_list_has(c->namespaces, ns);
}

bool read_access_allows_host(const struct api_caller *c, const struct registry *r,
                             struct str host_id)
{
    const struct registry_host *h = c->reads_own ? registry_host(r, host_id) : NULL;
    const struct registry_workload *list;
    bool allows = false;
    size_t count;

    if (!h)
        return !c->reads_own;
    list = registry_workloads_of(r, host_id, &count);
    for (size_t i = 0; i < count && !allows; i++)
        allows = read_access_allows(c, list[i].ns);
    for (size_t i = 0; i < h->grant_count && !allows; i++)
        allows = read_access_allows(c, h->grants[i].ns);
    return allows;
}

/* An entry is "NAMESPACE/...", or an object with such a name. */
static bool allows_entry(const struct api_caller *c, const struct node *entry)
{
    struct str name = entry->kind == NODE_MAP ? node_text(entry, "name") : entry->text, ns;

    return str_cut(&name, '/', &ns) && read_access_allows(c, ns);
}

static bool allows_entries(const struct api_caller *c, const struct node *host, const char *list)
{
    for (const struct node *n = node_first(host, list); n; n = n->next) {
        if (!allows_entry(c, n))
            return false;
    }
    return true;
}

static void write_shared_member(const struct api_caller *c, const struct node *member,
                                struct json_writer *w)
{
    const struct str lists =
        STR("services withdrawn notListening grants labelGrants refusedLabels");
    const struct str facts =
        STR("kind id name address state joined endpoints unrestricted connected unknown retired "
            "shutDown awaited restarting lastSeen verdict server version tlsLibrary capture since "
            "revision wanted inSync syncUnknown certificateNotAfter");

    if (str_eq(member->key, STR("namespace"))) {
        json_str(w, "namespace", read_access_allows(c, member->text) ? member->text : STR(""));
    } else if (str_has_word(facts, member->key)) {
        json_key(w, member->key);
        json_node(w, NULL, member);
    } else if (str_has_word(lists, member->key)) {
        json_key(w, member->key);
        json_array(w, NULL);
        for (const struct node *n = member->first; n; n = n->next) {
            if (allows_entry(c, n))
                json_node(w, NULL, n);
        }
        json_end(w);
    }
}

void read_access_write_host(const struct api_caller *c, struct str host, struct json_writer *w)
{
    struct node *root;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (json_read(host, &a, &root, &err) == 0) {
        const bool is_own =
            allows_entries(c, root, "services") && allows_entries(c, root, "grants");

        for (const struct node *n = root->first; n; n = n->next) {
            if (!is_own) {
                write_shared_member(c, n, w);
                continue;
            }
            json_key(w, n->key);
            json_node(w, NULL, n);
        }
    }
    arena_done(&a);
}

bool read_access_redact(const struct api_caller *c, struct node *document)
{
    struct str ns = namespace_of_document(node_text(document, "kind"),
                                          node_text(document, "metadata.namespace"),
                                          node_text(document, "metadata.name"));
    enum redact_reader reader = REDACT_FOR_OTHERS;

    if (c->role == ROLE_ADMIN)
        reader = REDACT_FOR_ADMIN;
    else if (namespace_list_allows(c->namespaces, ns))
        reader = REDACT_FOR_VIEW;
    (void)redact_document(document, reader);
    return read_access_allows(c, ns);
}

bool read_access_shows_secret(const struct api_caller *c, const struct node *document)
{
    struct node *copy;
    struct arena a;
    bool shows;

    if (c->role != ROLE_ADMIN)
        return false;
    arena_init(&a);
    copy = node_copy(&a, document);
    shows = redact_document(copy, REDACT_FOR_VIEW) && !node_eq(copy, document);
    arena_done(&a);
    return shows;
}

struct str read_access_name(const struct node *document, struct arena *a)
{
    struct str ns = node_text(document, "metadata.namespace");

    return arena_printf(a, "%.*s %.*s%s%.*s", STR_ARG(node_text(document, "kind")), STR_ARG(ns),
                        ns.n ? "/" : "", STR_ARG(node_text(document, "metadata.name")));
}
