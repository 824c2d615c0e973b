/* Which parts of a partner's name may let its requests pass. */
#include "proxy/auth/partner.h"

#include "mesh/snapshot/tls_rules.h"
#include "test/test.h"

TEST(a_name_of_the_mesh_lets_no_partner_pass)
{
    static const struct {
        const char *uri;
        bool by_principal, by_namespace;
    } rows[] = {
        {"spiffe://partner.test/ns/x/sa/ann", true, true},
        {"spiffe://partner.test/ns/edge/sa/ann", true, false},
        {"spiffe://vm.local/ns/x/sa/ann", false, false},
        {"spiffe://former.local/ns/x/sa/ann", false, false},
        {"spiffe://cluster.local/ns/x/sa/ann", false, false},
        {"spiffe://vm.local/ns/x/../sa/ann", false, false},
        {"", true, true},
    };
    struct tls_rules tls = {.aliases = STR_INIT("older.local former.local")};
    struct listener gateway = {.workload_ns = STR_INIT("edge")}, *listeners[] = {&gateway};
    struct snapshot rules = {.trust_domain = STR_INIT("vm.local"),
                             .tls = &tls,
                             .listeners = listeners,
                             .listener_count = 1};

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct str uri = str_from(rows[i].uri);
        struct identity id;
        struct err err;
        const struct connection_info client = {
            .partner = partner_classify(&rules, uri, identity_parse(uri, &id, &err) ? NULL : &id)};
        const struct stream_info s = {.client = &client, .rules = &rules};

        CHECK_INT(partner_may_pass_by(&s, ATTRIBUTE_PEER_PRINCIPAL), rows[i].by_principal);
        CHECK_INT(partner_may_pass_by(&s, ATTRIBUTE_PEER_TRUST_DOMAIN), rows[i].by_principal);
        CHECK_INT(partner_may_pass_by(&s, ATTRIBUTE_PEER_NAMESPACE), rows[i].by_namespace);
        CHECK_INT(partner_may_pass_by(&s, ATTRIBUTE_PEER_ACCOUNT), rows[i].by_namespace);
        CHECK(partner_may_pass_by(&s, ATTRIBUTE_REQUEST_METHOD));
    }
}
