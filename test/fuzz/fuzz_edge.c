/* The head of a gateway's client: no header about the client is left, and cookies of sessions and
 * hashes of passwords are read within their bounds. */
#include <stdlib.h>

#include "mesh/kinds/credential.h"
#include "proxy/http/edge_headers.h"
#include "proxy/upstream/balance/session.h"
#include "proxy/wire/http1.h"
#include "test/fuzz/field_mutator.h"

static void read_sessions(const struct http_head *h)
{
    static const struct endpoint endpoint = {.addr.family = 4};
    struct cluster c = {.session = {.is_on = true, .cookie = STR_INIT("s")},
                        .hash.name = STR_INIT("s")};
    struct http_head response;

    http_head_init(&response, h->arena, false);
    session_tell(&c, h, &endpoint, STR_NONE, &response);
    c.session.is_in_hash_cookie = true;
    session_tell(&c, h, &endpoint, STR_NONE, &response);
    for (size_t i = 0; i < response.count; i++) {
        if (!http_is_value(response.fields[i].value))
            abort();
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const struct listener gateway = {.takes_underscores = true};
    struct http_head h;
    struct str value;
    unsigned status;
    struct arena a;
    struct err err;

    if (credential_check_password_hash((struct str){(const char *)data, size}, &err) == 0 &&
        size != 60 && data[1] != 'a')
        abort();
    for (unsigned hops = 0; hops < 3; hops++) {
        struct pattern all_ipv4 = {.subnet.base.family = 4};
        const struct listener behind = {
            .trusted_proxies = &all_ipv4, .trusted_proxy_count = 1, .trusted_hops = hops};

        (void)edge_forwarded_client(&behind, (struct str){(const char *)data, size}, hops);
        (void)edge_client_of_service(&behind, (struct str){(const char *)data, size});
    }
    arena_init(&a);
    if (!http1_parse_head((const char *)data, size, true, &a, &h, &status)) {
        read_sessions(&h);
        edge_drop_headers(&gateway, &(struct addr){0}, false, &h);
        for (size_t i = 0; i < h.count; i++) {
            if (http_names_are_alike(h.fields[i].name, STR("x-forwarded-for")))
                abort();
        }
        if (http_field_get(&h, STR("connection"), &value) && !http_is_value(value))
            abort();
    }
    arena_done(&a);
    return 0;
}
