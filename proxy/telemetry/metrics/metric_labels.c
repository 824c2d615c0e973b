#include "proxy/telemetry/metrics/metric_labels.h"

#include "mesh/base/uninitialized.h"
#include "proxy/telemetry/attributes.h"
#include "proxy/telemetry/evaluate.h"

#define OF(kind) BIT(SERIES_##kind)

enum { ALL = OF(HTTP) | OF(MESSAGES) | OF(TCP) };

/* The order is that of Istio's golden files. */
static const struct {
    const char *name;
    enum attribute value;
    struct str unknown;
    unsigned kinds;
    enum label_detail kept; /* the least detail that has its value */
} rows[] = {
    {"reporter", ATTRIBUTE_REPORTER, STR_INIT(""), ALL, DETAIL_STATUS},
    {"source_workload", ATTRIBUTE_SOURCE_WORKLOAD, STR_INIT("unknown"), ALL, DETAIL_PEERS},
    {"source_canonical_service", ATTRIBUTE_SOURCE_SERVICE, STR_INIT("unknown"), ALL, DETAIL_PEERS},
    {"source_canonical_revision", ATTRIBUTE_SOURCE_REVISION, STR_INIT("latest"), ALL, DETAIL_PEERS},
    {"source_workload_namespace", ATTRIBUTE_SOURCE_NAMESPACE, STR_INIT("unknown"), ALL,
     DETAIL_PEERS},
    {"source_principal", ATTRIBUTE_SOURCE_PRINCIPAL, STR_INIT("unknown"), ALL, DETAIL_PEERS},
    {"source_app", ATTRIBUTE_SOURCE_APP, STR_INIT("unknown"), ALL, DETAIL_PEERS},
    {"source_version", ATTRIBUTE_SOURCE_VERSION, STR_INIT("unknown"), ALL, DETAIL_PEERS},
    {"source_cluster", ATTRIBUTE_SOURCE_CLUSTER, STR_INIT("unknown"), ALL, DETAIL_PEERS},
    {"destination_workload", ATTRIBUTE_DESTINATION_WORKLOAD, STR_INIT("unknown"), ALL,
     DETAIL_PEERS},
    {"destination_workload_namespace", ATTRIBUTE_DESTINATION_NAMESPACE, STR_INIT("unknown"), ALL,
     DETAIL_PEERS},
    {"destination_principal", ATTRIBUTE_DESTINATION_PRINCIPAL, STR_INIT("unknown"), ALL,
     DETAIL_PEERS},
    {"destination_app", ATTRIBUTE_DESTINATION_APP, STR_INIT("unknown"), ALL, DETAIL_PEERS},
    {"destination_version", ATTRIBUTE_DESTINATION_VERSION, STR_INIT("unknown"), ALL, DETAIL_PEERS},
    {"destination_service", ATTRIBUTE_DESTINATION_HOST, STR_INIT("unknown"), ALL, DETAIL_SERVICE},
    {"destination_canonical_service", ATTRIBUTE_DESTINATION_SERVICE, STR_INIT("unknown"), ALL,
     DETAIL_PEERS},
    {"destination_canonical_revision", ATTRIBUTE_DESTINATION_REVISION, STR_INIT("latest"), ALL,
     DETAIL_PEERS},
    {"destination_service_name", ATTRIBUTE_DESTINATION_HOST_NAME, STR_INIT("unknown"), ALL,
     DETAIL_SERVICE},
    {"destination_service_namespace", ATTRIBUTE_DESTINATION_HOST_NAMESPACE, STR_INIT("unknown"),
     ALL, DETAIL_SERVICE},
    {"destination_cluster", ATTRIBUTE_DESTINATION_CLUSTER, STR_INIT("unknown"), ALL, DETAIL_PEERS},
    {"request_protocol", ATTRIBUTE_REQUEST_PROTOCOL, STR_INIT("unknown"), ALL, DETAIL_STATUS},
    {"response_code", ATTRIBUTE_RESPONSE_CODE, STR_INIT(""), OF(HTTP), DETAIL_STATUS},
    {"grpc_response_status", ATTRIBUTE_GRPC_STATUS_NUMBER, STR_INIT(""), OF(HTTP), DETAIL_STATUS},
    {"response_flags", ATTRIBUTE_RESPONSE_FLAGS, STR_INIT("-"), OF(HTTP) | OF(TCP), DETAIL_STATUS},
    {"connection_security_policy", ATTRIBUTE_SECURITY_POLICY, STR_INIT("unknown"), ALL,
     DETAIL_STATUS},
};

/* Some values come from clients, and Prometheus drops a whole page for invalid UTF-8. */
void metric_label_escape(struct buf *b, struct str value)
{
    for (size_t i = 0, n; i < value.n; i += n) {
        char c = value.p[i];

        n = str_utf8(str_sub(value, i, 4));
        if (n == 0 || c == '\0')
            buf_addc(b, '!');
        else if (c == '\n')
            buf_adds(b, "\\n");
        else if (c == '"' || c == '\\')
            buf_printf(b, "\\%c", c);
        else
            buf_add(b, str_sub(value, i, n));
        n = MAX(n, 1u);
    }
}

static void add_label(struct buf *b, struct str name, struct str value)
{
    if (b->n > 0)
        buf_addc(b, ',');
    buf_add(b, name);
    buf_adds(b, "=\"");
    metric_label_escape(b, value);
    buf_addc(b, '"');
}

static const struct metric_tag *tag_of(const struct metric_group *g, const char *name)
{
    for (size_t i = 0; i < g->tag_count; i++) {
        if (str_eq(g->tags[i].name, str_from(name)))
            return &g->tags[i];
    }
    return NULL;
}

static struct str tag_value(const struct stream_info *s, const struct metric_tag *tag,
                            char *scratch)
{
    struct str value = expression_text(tag->value, s, scratch);

    return value.n ? str_sub(value, 0, ATTRIBUTE_TEXT_MAX) : STR("unknown");
}

static bool is_standard(const struct metric_tag *tag, enum series_kind kind)
{
    for (size_t i = 0; i < COUNT(rows); i++) {
        if ((rows[i].kinds & BIT(kind)) && str_eq(tag->name, str_from(rows[i].name)))
            return true;
    }
    return false;
}

void metric_labels(const struct stream_info *s, enum series_kind kind, const struct metric_group *g,
                   enum label_detail detail, struct buf *b)
{
    UNINITIALIZED char scratch[ATTRIBUTE_TEXT_MAX];

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct metric_tag *tag = tag_of(g, rows[i].name);
        struct attribute_ref a = {.id = rows[i].value};
        struct str value;

        if (!(rows[i].kinds & BIT(kind)) || (tag && !tag->value))
            continue;
        if (detail > rows[i].kept)
            value = STR("other");
        else if (tag && detail == DETAIL_ALL)
            value = tag_value(s, tag, scratch);
        else
            value = attribute_text(s, &a, scratch);
        add_label(b, str_from(rows[i].name), value.n ? value : rows[i].unknown);
    }
    for (size_t i = 0; i < g->tag_count; i++) {
        const struct metric_tag *tag = &g->tags[i];

        if (tag->value && !is_standard(tag, kind))
            add_label(b, tag->name,
                      detail == DETAIL_ALL ? tag_value(s, tag, scratch) : STR("other"));
    }
}

uint64_t metric_labels_identity(enum series_kind kind, struct str labels)
{
    uint64_t identity = kind;
    size_t start = 0, value = 0; /* of the current label; 0: its value has not begun */

    for (size_t i = 0; i < labels.n; i++) {
        if (labels.p[i] == '\\') {
            i++;
        } else if (labels.p[i] == '"' && value == 0) {
            value = i + 1;
        } else if (labels.p[i] == '"') {
            identity += i > value ? str_hash(str_sub(labels, start, i - start)) : 0;
            start = i + 2;
            value = 0;
        }
    }
    return identity;
}
