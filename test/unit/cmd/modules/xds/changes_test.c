/* The changes for which no configuration of an Envoy is made to predict its drains. */
#include "cmd/modules/envoy/server/envoy_changes.h"

#include "test/test.h"

#define ENTRY(labels, port, more)                                                                  \
    "{\"metadata\": {\"labels\": {" labels "}}, \"spec\": {\"ports\": [" port "]" more "}}"
#define AT(ip) ", \"endpoints\": [{\"address\": \"" ip "\"}]"

TEST(changes_of_endpoints_need_no_prediction)
{
    static const struct {
        const char *kind, *before, *after;
        bool keeps_listeners;
    } rows[] = {
        {"ServiceEntry", ENTRY("", "80", AT("10.0.0.1")), ENTRY("", "80", AT("10.0.0.2")), true},
        {"ServiceEntry", ENTRY("", "80", ""), ENTRY("", "80", AT("10.0.0.2")), true},
        {"ServiceEntry", ENTRY("", "80", AT("10.0.0.1")), ENTRY("", "81", AT("10.0.0.2")), false},
        {"ServiceEntry", ENTRY("", "80", ""), ENTRY("\"a\": \"b\"", "80", ""), false},
        {"ServiceEntry", "", ENTRY("", "80", AT("10.0.0.2")), false},
        {"ServiceEntry", ENTRY("", "80", AT("10.0.0.1")), "", false},
        {"WorkloadEntry", "", "{}", true},
        {"WorkloadEntry", "{}", "", true},
        {"Service", ENTRY("", "80", AT("10.0.0.1")), ENTRY("", "80", AT("10.0.0.2")), false},
    };

    for (size_t i = 0; i < COUNT(rows); i++)
        CHECK_INT(envoy_change_keeps_listeners(str_from(rows[i].kind), str_from(rows[i].before),
                                               str_from(rows[i].after)),
                  rows[i].keeps_listeners);
}
