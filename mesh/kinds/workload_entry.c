#include "mesh/kinds/workload_entry.h"

#include "mesh/kinds/check.h"

/* One byte shorter than other names of ports: so the CRD counts. */
static int check_port_name(struct str s, struct err *err)
{
    return s.n == 63 ? err_set(err, ERR_INVALID, "\"%.*s\" is longer than 62 characters", STR_ARG(s))
                     : common_check_dns_label(s, err);
}

static int check_socket(struct str s, struct err *err)
{
    return str_starts(s, STR("unix://")) ? common_check_socket(s, err) : 0;
}

static int check_address(struct str s, struct err *err)
{
    struct addr ip;

    if (addr_parse_ip(s, &ip))
        return 0;
    if (str_starts(s, STR("unix://")))
        return common_check_socket(s, err);
    return common_check_host(s, err)
               ? err_set(err, ERR_INVALID, "\"%.*s\" is neither an IP address nor a host name", STR_ARG(s))
               : 0;
}

/* Rows of designated initialisers, which clang-format 14 cannot lay out (it even crashes). */
/* clang-format off */

#define WORKLOAD_ROWS(address_check, label_flags)                                                              \
    {"address", FIELD_STRING, SCHEMA_AT(workload_entry, address), SCHEMA_BOUNDS(0, 256),                       \
     .flags = FIELD_BOUNDED, .check = (address_check), .editor = EDITOR_OWN_ENDPOINT,                          \
     .meaning = "Where it listens: an IP, a host name for resolution DNS, or unix:///path on the caller's host."}, \
    {"ports", FIELD_NUMBERS, SCHEMA_LIST(workload_entry, ports), SCHEMA_BOUNDS(1, 65535),                      \
     .flags = FIELD_BOUNDED, .check = check_port_name, .most = 128,                                            \
     .editor = EDITOR_BY_KIND, .meaning = "Name of a service port to the real port."},                         \
    {"labels", FIELD_LABELS, SCHEMA_AT(workload_entry, labels), .flags = (label_flags), .most = 256,           \
     .editor = EDITOR_NO_MESH_LABEL, .meaning = "Labels for selectors and subsets."},                          \
    {"network", FIELD_STRING, SCHEMA_AT(workload_entry, network), SCHEMA_BOUNDS(0, 2048),                      \
     .flags = FIELD_BOUNDED, .editor = EDITOR_BY_KIND,                                             \
     .meaning = "Network that it is in. Other networks call it through that network's "            \
                "gateways; it then needs no address, but an agent, as shown by serviceAccount "    \
                "or the label security.istio.io/tlsMode: istio."},                                 \
    {"locality", FIELD_STRING, SCHEMA_AT(workload_entry, locality), SCHEMA_BOUNDS(0, 2048),                    \
     .flags = FIELD_BOUNDED, .editor = EDITOR_FREE, .meaning = "region/zone/subzone."},                        \
    {"weight", FIELD_UINT32, SCHEMA_AT(workload_entry, weight), SCHEMA_BOUNDS(0, UINT32_MAX), .def = 1,        \
     .flags = FIELD_BOUNDED | FIELD_ZERO_IS_DEFAULT, .editor = EDITOR_FREE,                                    \
     .meaning = "Share within the service."},                                                                  \
    {"serviceAccount", FIELD_STRING, SCHEMA_AT(workload_entry, service_account), .check = common_check_name,   \
     .editor = EDITOR_BY_KIND, .meaning = "Account whose identity clients expect."}

static const struct field workload_entry_fields[] = {WORKLOAD_ROWS(check_address, FIELD_ISTIO_LABELS)};
SCHEMA(workload_entry_schema, "WorkloadEntry", workload_entry, workload_entry_fields);

/* Of a group's template registration replaces the address and adds to the labels, and Istio looks at neither. */
static const struct field workload_template_fields[] = {WORKLOAD_ROWS(check_socket, FIELD_FREE_KEYS)};
SCHEMA(workload_template_schema, "WorkloadEntry", workload_entry, workload_template_fields);

/* clang-format on */

/* ---- checks ---- */

void workload_entry_validate(const struct check *c, const void *spec)
{
    const struct workload_entry *w = spec;

    if (!w->address.n && !w->network.n) {
        struct finding *x = FAIL(c, w->node, FIND_REQUIRED, "address is required");

        x->hint = STR("the IP address where the workload listens");
    }
    workload_entry_check_socket(c, w);
}

void workload_entry_check_socket(const struct check *c, const struct workload_entry *w)
{
    if (check_is_unix(w->address) && check_given(w->node, "ports"))
        FAIL(c, check_member(w->node, "ports"), FIND_VALUE, "an entry on a unix socket has no ports");
}

/* Istio marks an endpoint with a proxy by a label. Without the label, one of another network has a proxy if it has an identity. */
bool workload_entry_has_proxy(const struct workload_entry *w)
{
    struct str mode = labels_get(&w->labels, STR("security.istio.io/tlsMode"));

    return mode.n ? str_eq(mode, STR("istio")) : w->network.n && w->service_account.n;
}
