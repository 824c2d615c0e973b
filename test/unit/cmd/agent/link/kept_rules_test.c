/* What an agent takes from a server that holds back its rules, and what it reports. */
#include "cmd/agent/link/kept_rules.h"

#include "test/test.h"

#define KEY                "endpoints/default/web"
#define LIST(instances)    "{\"workloads\":[" instances "]}"
#define ON(host, more)     "{\"hostId\":\"" host "\"" more "}"
#define VERSION(v)         ",\"labels\":{\"version\":\"" v "\"}"
#define PLAIN              ",\"ports\":[{\"plain\":true}]"
#define OF_DOCUMENT(where) "{\"address\":\"" where "\"}"

static void put_one(struct resources *r, const char *key, const char *json)
{
    resources_init(r);
    if (json)
        resources_put(r, str_from(key), str_from(json));
}

TEST(only_registered_instances_are_taken)
{
    static const struct {
        const char *key, *kept, *offered;
        bool is_early, is_taken;
    } rows[] = {
        {KEY, LIST(ON("a", "")), LIST(ON("a", "") "," ON("b", "")), true, true},
        {KEY, LIST(ON("a", "")), "{\"workloads\":[],\"unhealthy\":[" ON("a", "") "]}", true, true},
        {KEY, LIST(ON("a", VERSION("1"))), LIST(ON("a", VERSION("2"))), false, true},
        {KEY, LIST(""), LIST(ON("a", "")), false, true},
        {KEY, LIST(ON("a", "")), LIST(ON("b", "")), false, true},
        /* the server may have forgotten the host */
        {KEY, LIST(ON("a", "")), LIST(ON("b", "")), true, false},
        {KEY, LIST(ON("a", "")), LIST(""), false, false},
        /* older documents */
        {KEY, LIST(ON("a", VERSION("2"))), LIST(ON("b", VERSION("1"))), false, false},
        {KEY, LIST(ON("a", "")), LIST(ON("a", PLAIN)), false, false},
        {KEY, LIST(OF_DOCUMENT("192.0.2.2")), LIST(OF_DOCUMENT("192.0.2.1")), false, false},
        {KEY, LIST(ON("a", "")), LIST(ON("a", "") "," OF_DOCUMENT("192.0.2.1")), false, false},
        {KEY, NULL, LIST(ON("a", "")), false, false}, /* it would come without its rules */
        {"object/AuthorizationPolicy/default/a", "{\"spec\":{}}", "{}", false, false},
        {"service/default/web", NULL, "{}", false, false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct resources kept, offered;

        put_one(&kept, rows[i].key, rows[i].kept);
        put_one(&offered, rows[i].key, rows[i].offered);
        CHECK_INT(kept_rules_take_instances(&offered, rows[i].is_early, &kept),
                  rows[i].is_early && !rows[i].is_taken);
        CHECK_INT(resource_same(map_get(&kept.by_key, str_from(rows[i].key)),
                                map_get(&offered.by_key, str_from(rows[i].key))),
                  rows[i].is_taken);
        resources_done(&kept);
        resources_done(&offered);
    }
}

TEST(documents_that_differ_are_reported_without_the_secrets_of_credentials)
{
    static const struct {
        const char *key, *kept, *offered, *item;
    } rows[] = {
        {"object/A/n/a", "{\"spec\":1}", NULL, ",\"value\":{\"spec\":1}"},
        {"object/A/n/a", "{\"spec\":1}", "{\"spec\":2}", ",\"value\":{\"spec\":1}"},
        {"object/A/n/a", NULL, "{\"spec\":2}", ",\"absent\":true"},
        {"object/A/n/a", "{\"metadata\":{\"creationTimestamp\":1}}", "{\"metadata\":{}}", NULL},
        {"object/Credential/n/a", "{\"spec\":{\"privateKey\":1}}", "{\"spec\":{}}", ""},
        {"object/Credential/n/a", "{\"spec\":{\"users\":[1]}}", "{\"spec\":{\"users\":[2]}}",
         ",\"otherUsers\":true"},
        {KEY, LIST(""), LIST(ON("a", "")), NULL},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct resources kept, offered;
        struct buf text, expected;
        struct json_writer w = json_writer(&text);

        buf_init(&text, 1000);
        buf_init(&expected, 1000);
        put_one(&kept, rows[i].key, rows[i].kept);
        put_one(&offered, rows[i].key, rows[i].offered);
        json_object(&w, NULL);
        CHECK_INT(kept_rules_write(&kept, &offered, &w) != 0, rows[i].item != NULL);
        buf_adds(&expected, "{\"items\":[");
        if (rows[i].item)
            buf_printf(&expected, "{\"key\":\"%s\"%s}", rows[i].key, rows[i].item);
        buf_adds(&expected, "]");
        CHECK_STR(buf_str(&text), buf_cstr(&expected));
        buf_done(&text);
        buf_done(&expected);
        resources_done(&kept);
        resources_done(&offered);
    }
}
