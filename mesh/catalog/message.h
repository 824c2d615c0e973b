/* The codec of the messages between server and agent, which docs/development/protocol.md describes.
 *
 *     struct json_writer w = message_begin(&body, MESSAGE_NAME);
 *
 *     json_str(&w, "name", name);
 *     json_end(&w);
 *
 * One table has every message with its sender, its members and their types. message_decode() checks
 * a message against it, so handlers can rely on the types. Unknown messages and members are
 * ignored, because the peer may be of a later release.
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
    MESSAGE_KEPT,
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

struct message {
    enum message_type type;
    const struct node *root;
};

/* Start a message in `out`. The caller adds the members and closes it with json_end(). */
struct json_writer message_begin(struct buf *out, enum message_type type);

/* Replace a finished message of type MESSAGE_CHANGES by its compressed form, which message_decode()
 * undoes. It must hold no secret, which its size could reveal. */
void message_compress_changes(struct buf *message);

/* Decode a message from `sender`. Fails if it is not a JSON object, or if a member has the wrong
 * type. A type that this sender does not have becomes MESSAGE_UNKNOWN. */
int message_decode(struct str body, enum message_sender sender, struct arena *a,
                   struct message *out, struct err *err) MUST_USE;

/* Add the member "features" to a hello or a welcome. */
void message_write_features(struct json_writer *w);

const char *message_name(enum message_type type);
/* The members of a message as "NAME:TYPE ...", or NULL if this sender does not send it. */
const char *message_members(enum message_type type, enum message_sender sender);
