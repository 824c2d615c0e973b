/* The input is a request to the Workload API and, as well, a record of the keys for JWTs and a key
 * set. A response can be read, and no token is valid without a key. */
#include <stdlib.h>

#include "cmd/modules/workload/agent/workload_methods.h"
#include "cmd/modules/workload/common/jwt_keys.h"
#include "mesh/format/protobuf.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct str find_token(const struct workload_facts *f, const struct label *jwt)
{
    (void)f;
    return jwt->key;
}

static bool answers(const char *path, const struct workload_facts *f, struct str request,
                    struct arena *a)
{
    const struct workload_method *method = workload_method_find(str_from(path));
    struct protobuf p;
    struct buf out;
    struct err err;
    bool does;

    buf_init(&out, 1u << 24);
    does = method && method->answer(f, request, a, &out, &err) == 0;
    p = protobuf_read(buf_str(&out));
    while (protobuf_next(&p)) {
    }
    if (does && !out.failed && p.failed)
        abort();
    buf_done(&out);
    return does;
}

static void check_record(struct str record, struct arena *a)
{
    struct jwt_keys keys;
    struct buf next;
    struct err err;

    buf_init(&next, JWT_KEYS_RECORD_MAX);
    if (jwt_keys_decode(record, a, &keys, &err) == 0 &&
        jwt_keys_drop_others(&keys, STR_NONE, 1000, &next, &err) == 0 &&
        jwt_keys_decode(buf_str(&next), a, &keys, &err))
        abort();
    buf_done(&next);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct str input = {(const char *)data, size};
    struct label jwt = {STR("a"), STR("a")};
    const struct local_service service = {
        .name = STR("a"), .identity = STR("spiffe://a/ns/a/sa/a"), .jwts = {&jwt, 1}};
    struct workload_facts f = {.service = &service, .trust_domain = STR("a"), .token = find_token};
    struct arena a;

    arena_init(&a);
    (void)answers("/SpiffeWorkloadAPI/FetchJWTSVID", &f, input, &a);
    if (answers("/SpiffeWorkloadAPI/ValidateJWTSVID", &f, input, &a))
        abort();
    f.jwks = input;
    if (!answers("/SpiffeWorkloadAPI/FetchJWTBundles", &f, STR_NONE, &a))
        abort();
    check_record(input, &a);
    arena_done(&a);
    return 0;
}
