/* From the answer of a runtime to a section of services.d. */
#include "cmd/modules/docker/cli/container_api.h"
#include "test/test.h"

static const struct addr host = {.family = 4, .ip = {10, 0, 0, 5}};

static struct container_list parse(const char *status, const char *labels)
{
    struct container_list list;
    struct buf answer;
    struct err err;

    buf_init(&answer, 4096);
    buf_printf(
        &answer,
        "HTTP/1.0 200 OK\r\n\r\n[{\"Id\":\"0123456789abcdef\",\"Names\":[\"/web/db\",\"/a\"],"
        "\"State\":\"running\",\"Status\":\"%s\",\"Labels\":{\"other\":\"x\",%s},"
        "\"NetworkSettings\":{\"Networks\":{\"n\":{\"IPAddress\":\"172.17.0.2\","
        "\"MacAddress\":\"02:42:ac:11:00:02\"}}}}]",
        status, labels);
    CHECK_INT(container_api_parse_list(buf_str(&answer), &list, &err), 0);
    buf_done(&answer);
    return list;
}

/* `expected` is a part of the section, or of the error. */
static void check_labels(const char *labels, bool is_accepted, const char *expected)
{
    struct container_list list = parse("Up", labels);
    struct container_service service;
    struct buf section;
    struct err err;
    bool is_written;

    buf_init(&section, 4096);
    list.items[0].host_port = 15100;
    is_written = container_read_service(list.items, &service, &err) == 0 &&
                 container_write_section(list.items, &service, &host, &section, &err) == 0;
    CHECK_INT(is_written, is_accepted);
    CHECK(strstr(is_written ? section.p : err.text, expected));
    buf_done(&section);
    container_list_done(&list);
}

TEST(labels_become_a_section)
{
    check_labels("\"weft.service\":\"shop/orders:8080\"", true,
                 "[service orders]\nnamespace = shop\ninstance = 0123456789ab\n"
                 "containers = 172.17.0.2\naddress = 172.17.0.2\nport = 8080\n"
                 "label.weft/container-port = 8080\n"
                 "listen = 10.0.0.5:15100\nservice_port = 8080\ncheck = tcp\n");
    check_labels("\"weft.service\":\"a\",\"weft.version\":\"v\\naccount = b\"", true,
                 "containers = 172.17.0.2\nversion = \"v\\naccount = b\"\n");
}

TEST(a_label_cannot_choose_an_account_or_run_a_program)
{
    check_labels("\"weft.service\":\"a:1\",\"weft.account\":\"b\"", false, "is unknown");
    check_labels("\"weft.service\":\"a:1\",\"weft.label.x\\naccount\":\"b\"", false, "is unknown");
    check_labels("\"weft.service\":\"a:1\",\"weft.label.weft/x\":\"b\"", false, "is unknown");
    check_labels("\"weft.service\":\"a:1\",\"weft.check\":\"exec id\"", false, "tcp or grpc");
    check_labels("\"weft.service\":\"a:\"", false, "[NAMESPACE/]NAME[:PORT]");
    check_labels("\"weft.service\":\"a]\\n[service b\"", false, "[NAMESPACE/]NAME[:PORT]");
    check_labels("\"weft.version\":\"v1\"", false, "no label weft.service");
}

TEST(labels_count_only_if_one_is_not_that_of_the_image)
{
    static const struct {
        const char *answer, *refusal;
    } rows[] = {
        {"200 OK\r\n\r\n{\"Config\":{\"Labels\":{\"weft.service\":\"a\"}}}", "of its image, which"},
        {"200 OK\r\n\r\n{\"Config\":{\"Labels\":{\"weft.service\":\"b\"}}}", NULL},
        {"200 OK\r\n\r\n{\"Config\":{\"Labels\":null}}", NULL},
        {"200 OK\r\n\r\n{}", NULL},
        {"404 Not Found\r\n\r\n{}", "has been deleted"},
        {"500 Error\r\n\r\n{}", "does not tell"},
        {"200 OK\r\n\r\n{\"Config\":", "does not tell"},
    };
    struct container_list list = parse("Up", "\"weft.service\":\"a\"");

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct str answer = arena_printf(&list.arena, "HTTP/1.0 %s", rows[i].answer);
        struct container_service service;
        struct err err;

        container_api_judge_labels(list.items, answer);
        CHECK_INT(container_is_unjudged(list.items),
                  rows[i].refusal && !strstr(rows[i].refusal, "which"));
        CHECK_INT(container_read_service(list.items, &service, &err), rows[i].refusal ? -1 : 0);
        CHECK(!rows[i].refusal || strstr(err.text, rows[i].refusal));
    }
    container_list_done(&list);
}

TEST(a_container_has_its_name_health_and_link_local_address_until_it_dies)
{
    struct container_list list = parse("Up 3 seconds (unhealthy)", "\"weft.service\":\"a\"");
    char text[ADDR_TEXT_MAX];

    CHECK_STR(list.items[0].name, "a");
    CHECK_STR(list.items[0].unready, "the health check of the container fails");
    CHECK_INT(list.items[0].address_count, 2);
    CHECK_TEXT(addr_format_ip(&list.items[0].addresses[1], text), "fe80::42:acff:fe11:2");
    CHECK(!container_api_take_event(STR("{\"Action\":\"exec_die\"}"), &list));
    CHECK_INT(list.count, 1);
    CHECK(container_api_take_event(
        STR("{\"Action\":\"die\",\"Actor\":{\"ID\":\"0123456789abcdef\"}}"), &list));
    CHECK_INT(list.count, 0);
    container_list_done(&list);
}

#define IN_NETWORK(id, mode)                                                                       \
    "{\"Id\":\"" id "00000000000ff\",\"Names\":[\"/n" id "\"],\"State\":\"running\","              \
    "\"HostConfig\":{\"NetworkMode\":\"" mode "\"}}"

TEST(a_shared_network_is_found_by_the_id_or_the_name_of_its_container)
{
    static const struct {
        const char *text, *network_of;
        bool has_host_network;
    } rows[] = {
        {IN_NETWORK("a", "bridge"), "", false},
        {IN_NETWORK("b", "host"), "", true},
        {IN_NETWORK("c", "container:a00000000000ff"), "a00000000000", false},
        {IN_NETWORK("d", "container:na"), "a00000000000", false},
        {IN_NETWORK("e", "container:nb"), "", true},
        {IN_NETWORK("f", "container:gone"), "", false},
    };
    struct container_list list;
    struct buf answer;
    struct err err;

    buf_init(&answer, 4096);
    for (size_t i = 0; i < COUNT(rows); i++)
        buf_printf(&answer, "%s%s", i ? "," : "HTTP/1.0 200 OK\r\n\r\n[", rows[i].text);
    buf_addc(&answer, ']');
    CHECK_INT(container_api_parse_list(buf_str(&answer), &list, &err), 0);
    for (size_t i = 0; i < COUNT(rows); i++) {
        CHECK(str_eq(list.items[i].network_of, str_from(rows[i].network_of)));
        CHECK_INT(list.items[i].has_host_network, rows[i].has_host_network);
    }
    buf_done(&answer);
    container_list_done(&list);
}
