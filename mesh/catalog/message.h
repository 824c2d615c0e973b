/* The codec of the messages between server and agent, which docs/development/protocol.md describes.
 *
 *     struct json_writer w = message_begin(&body, MESSAGE_NAME);
 *
 *     json_str(&w, "name", name);
 *     json_end(&w);
 *
 * One table has every message with its sender, its members and their types. message_decode() checks
 * a message against it, so handlers can rely on the types. Unknown messages, members and features
 * are ignored, because the peer may be of a later release.
 *
 * Ownership: a decoded message points into its text and into the arena.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/format/json_writer.h"
#include "mesh/format/node.h"

enum message_type {
    MESSAGE_UNKNOWN,
    /* from the agent */
    MESSAGE_HELLO,
    MESSAGE_REGISTER,
    MESSAGE_SUBSCRIBE,
    MESSAGE_UNSUBSCRIBE,
    MESSAGE_LEAVING,
    MESSAGE_ACK,
    MESSAGE_NACK,
    MESSAGE_PROBLEMS,
    MESSAGE_PLAINTEXT,
    MESSAGE_CALLERS,
    MESSAGE_RECEIPT,
    MESSAGE_PING,
    /* from the server */
    MESSAGE_WELCOME,
    MESSAGE_NAME,
    MESSAGE_REFUSED,
    MESSAGE_REGISTERED,
    MESSAGE_WITHHELD,
    MESSAGE_CHANGES,
    MESSAGE_COMMIT,
    MESSAGE_DRAIN,
    MESSAGE_UNDRAIN,
    MESSAGE_EJECTED,
    MESSAGE_MEMBERSHIP,
    MESSAGE_PONG,
    MESSAGE_SERVERS,
    MESSAGE_MOVE,
    MESSAGE_JWT_KEYS,
    /* from both */
    MESSAGE_EJECTIONS,
    MESSAGE_GOSSIP,
    MESSAGE_REQUESTS,
    MESSAGE_AUTHORITY,
    MESSAGE_RESERVE,
    MESSAGE_PROPAGATION,
    MESSAGE_TYPES,
};

enum message_sender { MESSAGE_FROM_AGENT, MESSAGE_FROM_SERVER, MESSAGE_SENDERS };

/* What a hello or a welcome announces; a set of them is an unsigned. */
enum message_feature {
    FEATURE_REQUESTS = 1 << 0,
    FEATURE_REVISIONS = 1 << 1,
    FEATURE_DRAIN = 1 << 2,
    FEATURE_SUM = 1 << 3,
    FEATURE_LEAVING = 1 << 4,
    FEATURE_EXTENSIONS = 1 << 5,
    FEATURE_RECEIPTS = 1 << 6,
    FEATURE_WITHHELD = 1 << 7,
    FEATURE_SERVERS = 1 << 8,
    FEATURE_ZSTD = 1 << 9,
    FEATURE_REQUEST_GUARDS = 1 << 10, /* passwords, and limits on bodies */
    FEATURE_CONSUL = 1 << 11,         /* of a server: it keeps `consul`, and sends listings */
    FEATURE_APR1 = 1 << 12,           /* password hashes of that type */
    FEATURE_PROPAGATION = 1 << 13,
    FEATURE_DRAIN_NOTICE = 1 << 14, /* the member `announce` of a drain */
    FEATURE_SELECTORS = 1 << 15,
    FEATURE_GATEWAY_TARGETS = 1 << 16, /* a Gateway in the targetRefs of a policy */
};

struct message {
    enum message_type type;
    const struct node *root;
};

/* Start a message in `out`. The caller adds the members and closes it with json_end(). */
struct json_writer message_begin(struct buf *out, enum message_type type);

/* Replace a finished message of type MESSAGE_CHANGES by its compressed form, for an agent with
 * FEATURE_ZSTD. message_decode() undoes this. It must hold no secret, which its size could reveal.
 */
void message_compress_changes(struct buf *message);

/* Decode a message from `sender`. Fails if it is not a JSON object, or if a member has the wrong
 * type. A type that this sender does not have becomes MESSAGE_UNKNOWN. */
int message_decode(struct str body, enum message_sender sender, struct arena *a,
                   struct message *out, struct err *err) MUST_USE;

/* Add the member "features" to a hello or a welcome, with all features of this release. */
void message_write_features(struct json_writer *w);
unsigned message_read_features(const struct node *hello);

const char *message_name(enum message_type type);
/* The members of a message as "NAME:TYPE ...", or NULL if this sender does not send it. */
const char *message_members(enum message_type type, enum message_sender sender);
