#include "mesh/catalog/message.h"

#include <zstd.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"

#define PROTOCOL   "weft-sync/1"
#define ZSTD_LEVEL 1

/* docs/development/protocol.md says what each message is for. These members need more explanation.
 *
 * From the agent:
 *   hello       An `address` without `addressIsSet` is used only if the agent connects from it. A
 *               `metricsPort` of 0 means that the page is local. `ejections` is the sum of those
 *               that the agent knows. A `sketch` is sent for 64 resources or more; it is big endian
 *               and in base64, as is `drop`.
 *   plaintext   Each caller has `address`, `port`, `open` (connections) and `agoMs`, and `mutual`
 *               if it has since used mutual TLS. All are sent after the hello, and then changes.
 *   kept        Each item has the `key` of a document, and its `value` or `absent`. A Credential
 *               has neither, but `otherUsers` if it admits others than the server's.
 *   callers     Each is "NAMESPACE/SERVICE SPIFFE-URI". All are sent for a new one, and hourly.
 *
 * From the server:
 *   changes     `zstd` replaces `items`. It is a whole such message as a Zstandard frame in base64.
 *   reserve     The first message has `epoch`, and the last has `complete` and any `drop`. The id
 *               of a line of the reserve is its XXH64.
 *   servers     `several` says that the addresses belong to more than one server. `store` has the
 *               IP:PORT of etcd's members and of the links between servers, which are exempt from
 *               capture; if it is absent, the former list stays.
 *   ejections   If the sum in the hello differs, all are sent, and the last message has `complete`.
 *               If `ejectionSketch` shows the difference, only that is sent, and `drop` has the ids
 *               of the records that the server lacks. An id is the first 8 bytes of the SHA-256.
 *               `now` is the server's time; the agent deletes what has ended by both clocks.
 *               An item whose `host` contains a dot is a revocation. It is sent again without keys
 *               when it ends. Its `until` is 89 days early, so that agents drop it one day after
 *               the certificates expire.
 *   gossip      `ask` requests a report, and `alive` names a host that has responded to the server.
 *   requests    Without `paths`, the answer leaves out the paths of requests. */
static const struct {
    const char *name;
    const char *members[MESSAGE_SENDERS]; /* from the agent, from the server */
} messages[MESSAGE_TYPES] = {
    [MESSAGE_UNKNOWN] = {"", {NULL, NULL}},
    [MESSAGE_HELLO] =
        {"hello",
         {"version:string features:array host:string address:string addressIsSet:boolean "
          "network:string metricsPort:number epoch:string revision:number stamp:string "
          "foreignStamp:string started:boolean stopped:boolean left:string hybridGroup:boolean "
          "storeSeq:number sum:string ejections:string subscriptions:array "
          "services:array sketch:string ejectionSketch:string listings:boolean tlsLibrary:string",
          NULL}},
    [MESSAGE_REGISTER] = {"register", {"services:array", NULL}},
    [MESSAGE_SUBSCRIBE] = {"subscribe", {"services:array", NULL}},
    [MESSAGE_UNSUBSCRIBE] = {"unsubscribe", {"services:array", NULL}},
    [MESSAGE_LEAVING] = {"leaving", {"shutdown:boolean", NULL}},
    [MESSAGE_ACK] = {"ack", {"seq:number revision:number", NULL}},
    [MESSAGE_NACK] = {"nack", {"seq:number revision:number errors:array", NULL}},
    [MESSAGE_PROBLEMS] = {"problems",
                          {"capture:string certificateNotAfter:string problems:array notes:array "
                           "problemCodes:array noteCodes:array drains:array takenPorts:array "
                           "absentBinds:string openBackends:string closedBackends:string "
                           "lacksFirewallChecks:boolean unsaved:boolean",
                           NULL}},
    [MESSAGE_PLAINTEXT] = {"plaintext", {"callers:array", NULL}},
    [MESSAGE_CALLERS] = {"callers", {"callers:array agoMs:array", NULL}},
    [MESSAGE_RECEIPT] = {"receipt", {"number:number", NULL}},
    [MESSAGE_KEPT] = {"kept", {"items:array", NULL}},
    [MESSAGE_PING] = {"ping", {"", NULL}},
    [MESSAGE_WELCOME] = {"welcome",
                         {NULL, "epoch:string server:string reset:boolean diverged:boolean "
                                "held:boolean agreed:boolean stamp:string storeSeq:number "
                                "drop:string features:array"}},
    [MESSAGE_NAME] = {"name", {NULL, "name:string namespace:string commonServices:string"}},
    [MESSAGE_REFUSED] = {"refused",
                         {NULL,
                          "namespace:string service:string detail:string neverRevoked:boolean"}},
    [MESSAGE_REGISTERED] = {"registered", {NULL, ""}},
    [MESSAGE_WITHHELD] = {"withheld", {NULL, "items:array"}},
    [MESSAGE_CHANGES] = {"changes", {NULL, "items:array zstd:string"}},
    [MESSAGE_COMMIT] = {"commit",
                        {NULL,
                         "seq:number revision:number stamp:string storeSeq:number sum:string"}},
    [MESSAGE_DRAIN] = {"drain",
                       {NULL, "service:string deadlineMs:number announce:boolean number:number"}},
    [MESSAGE_UNDRAIN] = {"undrain", {NULL, "service:string deadlineMs:number number:number"}},
    [MESSAGE_EJECTED] = {"ejected", {NULL, "detail:string"}},
    [MESSAGE_MEMBERSHIP] = {"membership", {NULL, "epoch:string row:string seal:string"}},
    [MESSAGE_PONG] = {"pong", {NULL, "revision:number stamp:string"}},
    [MESSAGE_SERVERS] = {"servers",
                         {NULL, "addresses:array several:boolean store:array storeSeq:number"}},
    [MESSAGE_MOVE] = {"move", {NULL, "to:string"}},
    [MESSAGE_JWT_KEYS] = {"jwt-keys", {NULL, "issuer:string keys:array"}},
    [MESSAGE_EJECTIONS] = {"ejections",
                           {"items:array", "items:array complete:boolean drop:string now:number"}},
    [MESSAGE_GOSSIP] =
        {"gossip",
         {"port:number zone:string away:array",
          "zone:string label:string keys:array members:array ask:boolean alive:string"}},
    [MESSAGE_REQUESTS] = {"requests",
                          {"number:number answer:object error:string facts:object partial:boolean",
                           "number:number paths:boolean query:object"}},
    [MESSAGE_AUTHORITY] = {"authority",
                           {"roots:string issuer:string",
                            "roots:string issuer:string withinMs:number"}},
    [MESSAGE_RESERVE] = {"reserve",
                         {"sketch:string",
                          "epoch:string services:object complete:boolean drop:string"}},
    [MESSAGE_PROPAGATION] = {"propagation",
                             {"number:number",
                              "number:number late:string away:string partial:boolean"}},
};

/* A peer of release 0.8.0 uses only what is announced here, and weakens documents without it. */
static const char *const features[] = {
    "requests", "revisions",   "drain",        "sum",       "leaving",         "extensions",
    "receipts", "withheld",    "servers",      "zstd",      "request-guards",  "consul",
    "apr1",     "propagation", "drain-notice", "selectors", "gateway-targets",
};

static const char *const json_types[] = {
    [NODE_NULL] = "null",     [NODE_BOOL] = "boolean", [NODE_NUMBER] = "number",
    [NODE_STRING] = "string", [NODE_LIST] = "array",   [NODE_MAP] = "object",
};

const char *message_name(enum message_type type)
{
    return messages[type].name;
}

const char *message_members(enum message_type type, enum message_sender sender)
{
    return messages[type].members[sender];
}

struct json_writer message_begin(struct buf *out, enum message_type type)
{
    struct json_writer w = json_writer(out);

    json_object(&w, NULL);
    json_cstr(&w, "type", messages[type].name);
    return w;
}

static enum message_type find_type(struct str name, enum message_sender sender)
{
    for (enum message_type type = MESSAGE_HELLO; type < MESSAGE_TYPES; type++) {
        if (messages[type].members[sender] && str_eq(name, str_from(messages[type].name)))
            return type;
    }
    return MESSAGE_UNKNOWN;
}

static int decode_plain(struct str body, enum message_sender sender, struct arena *a,
                        struct message *out, struct err *err)
{
    struct str members, json_type, name;
    enum message_type type;
    struct node *root;

    if (json_read(body, a, &root, err) || root->kind != NODE_MAP)
        return err_set(err, ERR_INVALID, "a message is not a JSON object");
    type = find_type(node_text(root, "type"), sender);
    members = type == MESSAGE_UNKNOWN ? STR_NONE : str_from(messages[type].members[sender]);
    while (str_next(&members, ' ', &json_type) && str_cut(&json_type, ':', &name)) {
        const struct node *value = node_get(root, name);

        if (value && !str_eq(json_type, str_from(json_types[value->kind])))
            return err_set(err, ERR_INVALID, "in the message %s, %.*s is not of type %.*s",
                           messages[type].name, STR_ARG(name), STR_ARG(json_type));
    }
    *out = (struct message){type, root};
    return 0;
}

void message_compress_changes(struct buf *message)
{
    size_t room = message->n / 2; /* text that shrinks less stays as it is */
    char *bytes = mem_alloc(room + 1);
    size_t n = ZSTD_compress(bytes, room, message->p, message->n, ZSTD_LEVEL);
    struct json_writer w;
    struct buf text;

    if (!ZSTD_isError(n)) {
        buf_init(&text, SIZE_MAX);
        base64_encode(&text, (struct str){bytes, n});
        buf_clear(message);
        w = message_begin(message, MESSAGE_CHANGES);
        json_str(&w, "zstd", buf_str(&text));
        json_end(&w);
        buf_done(&text);
    }
    mem_free(bytes);
}

/* Returns empty unless `base64` is Zstandard data that states its size, within the limit. */
static struct str decompress(struct str base64, struct arena *a)
{
    struct str out = STR_NONE;
    unsigned long long size = 0;
    struct buf bytes;

    buf_init(&bytes, LIMIT_SYNC_FRAME_BYTES);
    if (base64_decode(base64, &bytes) && bytes.n > 0)
        size = ZSTD_getFrameContentSize(bytes.p, bytes.n); /* errors are above any limit */
    if (size > 0 && size <= LIMIT_SYNC_FRAME_BYTES) {
        char *text = ARENA_ARRAY(a, (size_t)size + 1, char);

        if (ZSTD_decompress(text, (size_t)size, bytes.p, bytes.n) == size)
            out = (struct str){text, (size_t)size};
    }
    buf_done(&bytes);
    return out;
}

static bool is_compressed(const struct message *m)
{
    return m->type == MESSAGE_CHANGES && node_get(m->root, STR("zstd"));
}

int message_decode(struct str body, enum message_sender sender, struct arena *a,
                   struct message *out, struct err *err)
{
    if (decode_plain(body, sender, a, out, err))
        return -1;
    if (!is_compressed(out))
        return 0;
    body = decompress(node_text(out->root, "zstd"), a);
    if (body.n == 0 || decode_plain(body, sender, a, out, err) || out->type != MESSAGE_CHANGES ||
        is_compressed(out))
        return err_set(err, ERR_INVALID, "in the message changes, zstd does not hold changes");
    return 0;
}

void message_write_features(struct json_writer *w)
{
    json_array(w, "features");
    json_cstr(w, NULL, PROTOCOL);
    for (size_t i = 0; i < COUNT(features); i++)
        json_cstr(w, NULL, features[i]);
    json_end(w);
}
