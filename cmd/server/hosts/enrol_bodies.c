#include "cmd/server/hosts/enrol_bodies.h"

#define AT(member) .offset = offsetof(struct enrol_host, member)

const struct request_member enrol_host_body[] = {
    {"name", REQUEST_TEXT, AT(name)},
    {"address", REQUEST_TEXT, AT(address)},
    {"services", REQUEST_LIST, AT(services)},
    {"removeAfter", REQUEST_DURATION, AT(remove_after_ms),
     .if_empty = "remove_after of server.ini applies"},
    {0},
};

/* No member is required here, so that a request with a wrong token learns nothing else. */
const struct request_member enrol_join_body[] = {
    {"csr", REQUEST_TEXT, .about = "A request for the host's certificate, in PEM."},
    {"name", REQUEST_TEXT, .about = "The name of the host."},
    {"token", REQUEST_TEXT, .about = "The first part of a join token."},
    {"secret", REQUEST_TEXT, .about = "Its second part."},
    {"provider", REQUEST_TEXT, .about = "With `idToken`, it replaces the join token."},
    {.name = "idToken", .type = REQUEST_TEXT},
    {.name = "meshAddress", .type = REQUEST_TEXT},
    {.name = "nameIsDefault", .type = REQUEST_BOOL},
    {"address", REQUEST_TEXT, .if_empty = "the host gets the address from which it has called"},
    {.name = "localAddress", .type = REQUEST_TEXT},
    {.name = "dialled", .type = REQUEST_ARRAY},
    {.name = "version", .type = REQUEST_TEXT},
    {"time", REQUEST_NUMBER, .about = "The host's clock, in milliseconds since 1970."},
    {0},
};

static const struct request_member offer[] = {
    {"namespace", REQUEST_TEXT, .may_be_empty = true},
    {"name", REQUEST_TEXT, .may_be_empty = true},
    {"account", REQUEST_TEXT, .may_be_empty = true},
    {0},
};

const struct request_member enrol_recover_body[] = {
    {"host", REQUEST_TEXT, .is_required = true},
    {"csr", REQUEST_TEXT, .is_required = true},
    {"offers", REQUEST_ARRAY, .items = offer},
    {0},
};

/* An item with a wrong value gets a `problem`, and the host still gets its other certificates. */
static const struct request_member certificate[] = {
    {"kind", REQUEST_TEXT, .is_required = true, .about = "`host`, `default` or `service`."},
    {"namespace", REQUEST_TEXT, .may_be_empty = true},
    {"service", REQUEST_TEXT, .may_be_empty = true},
    {"account", REQUEST_TEXT, .may_be_empty = true},
    {"csr", REQUEST_TEXT, .is_required = true, .may_be_empty = true},
    {0},
};

const struct request_member enrol_certificates_body[] = {
    {"requests", REQUEST_ARRAY, .is_required = true, .items = certificate},
    {0},
};

const struct request_member membership_body[] = {
    {"epoch", REQUEST_TEXT, .is_required = true},
    {"row", REQUEST_TEXT, .is_required = true},
    {"seal", REQUEST_TEXT, .is_required = true},
    {0},
};
