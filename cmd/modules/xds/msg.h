/* Messages of Envoy's API. They are built as trees in the JSON form of Protocol Buffers, which REST
 * and files carry unchanged. msg_encode makes the binary form for gRPC from messages.def.
 *
 * Paths:     "a.b.c" is field c of field b of field a; missing messages on the way are created.
 *            "a[]" appends an element to the list a.
 * Ownership: a tree lives in its arena, and borrows paths and texts.
 * Threads:   pure.
 * Source:    Protocol Buffers, "ProtoJSON Format".
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/format/node.h"

enum msg_type {
#define TYPE(id, name, ...) MSG_##id,
#include "cmd/modules/xds/messages.def"
#undef TYPE
    MSG_TYPES
};

struct msg {
    struct arena *arena;
    struct node *node;
};

struct msg msg_new(struct arena *a);
struct msg msg_at(struct msg m, const char *path);
struct msg msg_entry(struct msg map, struct str key); /* for keys that may have dots */
/* Make `m` a google.protobuf.Any and return it. */
struct msg msg_any(struct msg m, enum msg_type type);
/* Write {name, typed_config}, the form of every Envoy extension, and return typed_config. */
struct msg msg_extension(struct msg m, const char *path, const char *name, enum msg_type type);

void msg_put(struct msg m, const char *path, struct node *value);
/* A message in the form in which the tree will be written: JSON, or that of msg_encode. */
void msg_encoded(struct msg m, const char *path, struct str bytes);
void msg_text(struct msg m, const char *path, struct str text);
void msg_word(struct msg m, const char *path, const char *word); /* also the value of an enum */
void msg_bytes(struct msg m, const char *path, struct str bytes);
void msg_uint(struct msg m, const char *path, uint64_t value);
void msg_double(struct msg m, const char *path, double value);
void msg_bool(struct msg m, const char *path, bool value);
void msg_duration(struct msg m, const char *path, int64_t ms);

/* These omit an empty or zero value, so that the default applies. */
void msg_opt_text(struct msg m, const char *path, struct str text);
void msg_opt_uint(struct msg m, const char *path, uint64_t value);
void msg_opt_duration(struct msg m, const char *path, int64_t ms);

/* Fails on a field that messages.def lacks, which is a defect of weft. */
int msg_encode(const struct node *message, enum msg_type type, struct buf *out,
               struct err *err) MUST_USE;
struct str msg_type_url(enum msg_type type);
