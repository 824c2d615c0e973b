/* Where a mesh's etcd is, and how this server proves itself there. A copy keeps them in its own
 * file, so that one transaction makes it a copy and says of what.
 *
 * Ownership: texts that are read live in the caller's arena.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/err.h"

/* Limit (Servers): Addresses of etcd in `endpoints`. If exceeded: The setting is refused. */
#define ETCD_ENDPOINTS_MAX 9u
/* Limit (Servers): Size of an address of etcd. If exceeded: The setting is refused. */
#define ETCD_ENDPOINT_MAX 300u
/* Limit (Servers): Size of the prefix of the keys in etcd. If exceeded: The setting is refused. */
#define ETCD_PREFIX_MAX     128u
#define ETCD_PREFIX_DEFAULT "/weft"

struct json_writer;
struct node;
struct store;
struct store_image;

struct etcd_settings {
    const char *endpoints;                      /* URL[,...] */
    const char *prefix;                         /* the mesh's keys are PREFIX/... */
    const char *ca_file, *cert_file, *key_file; /* PEM, on this machine */
    bool is_managed;                            /* weft runs the members */
    /* What the server has learned from etcd. */
    uint64_t cluster;    /* that has the mesh; 0: not known */
    const char *members; /* URL[,...] as etcd listed them last; may be NULL */
};

/* Of an operator: https only, a prefix without a slash at its end, and absolute paths. */
int etcd_settings_check(const struct etcd_settings *s, struct err *err);
bool etcd_is_endpoint(struct str url); /* https://HOST:PORT */
bool etcd_list_has(const char *list, struct str url);
/* The endpoints after etcd has listed `members`: former members are dropped, and new ones added.
 * They stay as they are if none of them was ever a member, as with a proxy before etcd. */
const char *etcd_settings_follow(const struct etcd_settings *s, const char *members,
                                 struct arena *a);
struct etcd_settings etcd_settings_copy(const struct etcd_settings *s, struct arena *a);

/* As members of an open object, and back. */
void etcd_settings_write(const struct etcd_settings *s, struct json_writer *w);
struct etcd_settings etcd_settings_read(const struct node *object, struct arena *a);

/* ERR_MISSING if the store is not a copy. */
int etcd_settings_load(struct store *store, struct arena *a, struct etcd_settings *out,
                       struct err *err);
/* The same of a backup, or of a database that is only read. Returns false if it is not a copy. */
bool etcd_settings_of_image(struct store_image *image, struct arena *a, struct etcd_settings *out);
