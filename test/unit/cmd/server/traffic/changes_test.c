/* Which change of a document a finding names. */
#include "test/test.h"

#include "cmd/server/traffic/changes.h"
#include "store/records/revision.h"

TEST(a_rule_for_other_hosts_is_not_blamed)
{
    static const struct {
        const char *kind, *json;
        bool may_concern;
    } rows[] = {
        {"VirtualService", "[\"mixed\",\"webshop\",\"old-web\"]", false},
        {"VirtualService", "[\"webshop\",\"web\"]", true},
        {"DestinationRule", "[\"web.a.svc.cluster.local\"]", true},
        {"DestinationRule", "[\"*.local\"]", true},
        {"DestinationRule", "", true},
        {"Sidecar", "[\"shop\"]", true},
    };
    const struct party web = {PARTY_SERVICE, STR("a"), STR("web")};

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct revision_object o = {.kind = str_from(rows[i].kind),
                                          .object = str_from(rows[i].json)};

        CHECK_INT(changes_may_concern(&o, &web), rows[i].may_concern);
    }
}
