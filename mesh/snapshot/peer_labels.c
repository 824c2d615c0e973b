#include "mesh/snapshot/peer_labels.h"

#include "mesh/format/protobuf.h"

#define LENGTH_BYTES 2u

enum {
    LABEL_WORKLOAD = 1,
    LABEL_APP,
    LABEL_VERSION,
    LABEL_SERVICE,
    LABEL_REVISION,
    LABEL_NETWORK,
    LABEL_HOST_SERVICE
};

struct str peer_labels_format(const struct peer_labels *l, struct arena *a)
{
    struct str out = STR_NONE;
    struct buf b;

    buf_init(&b, PEER_LABELS_MAX);
    buf_add(&b, (struct str){"\0\0", LENGTH_BYTES});
    protobuf_text(&b, LABEL_WORKLOAD, l->workload);
    protobuf_text(&b, LABEL_APP, l->app);
    protobuf_text(&b, LABEL_VERSION, l->version);
    protobuf_text(&b, LABEL_SERVICE, l->canonical_service);
    protobuf_text(&b, LABEL_REVISION, l->canonical_revision);
    protobuf_text(&b, LABEL_NETWORK, l->network);
    protobuf_text(&b, LABEL_HOST_SERVICE, l->host_service);
    if (!b.failed) {
        b.p[0] = (char)((b.n - LENGTH_BYTES) >> 8);
        b.p[1] = (char)(b.n - LENGTH_BYTES);
        out = arena_str(a, buf_str(&b));
    }
    buf_done(&b);
    return out;
}

size_t peer_labels_size(const char *p, size_t n)
{
    return n < LENGTH_BYTES
               ? 0
               : LENGTH_BYTES + ((size_t)(p[0] & ~PEER_LABELS_ASK & 0xff) << 8 | (uint8_t)p[1]);
}

/* Report whether a string is printable in logs and metrics. */
static bool is_text(struct str s)
{
    for (size_t i = 0, n; i < s.n; i += n) {
        n = (uint8_t)s.p[i] < ' ' || s.p[i] == 0x7f ? 0 : str_utf8(str_sub(s, i, s.n));
        if (n == 0)
            return false;
    }
    return true;
}

bool peer_labels_parse(struct str message, struct peer_labels *out)
{
    struct protobuf p = protobuf_read(str_sub(message, LENGTH_BYTES, message.n));

    *out = (struct peer_labels){0};
    while (protobuf_next(&p)) {
        if (p.field <= LABEL_HOST_SERVICE && !is_text(p.text))
            return false;
        switch (p.field) {
        case LABEL_WORKLOAD:
            out->workload = p.text;
            break;
        case LABEL_APP:
            out->app = p.text;
            break;
        case LABEL_VERSION:
            out->version = p.text;
            break;
        case LABEL_SERVICE:
            out->canonical_service = p.text;
            break;
        case LABEL_REVISION:
            out->canonical_revision = p.text;
            break;
        case LABEL_NETWORK:
            out->network = p.text;
            break;
        case LABEL_HOST_SERVICE:
            out->host_service = p.text;
            break;
        default:
            break;
        }
    }
    return !p.failed && peer_labels_size(message.p, message.n) == message.n;
}
