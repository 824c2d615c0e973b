/* Whatever the labels of a container say, they make one section of services.d at most. */
#include <stdlib.h>

#include "cmd/modules/docker/agent/mislabelled.h"
#include "cmd/modules/docker/cli/container_api.h"
#include "mesh/format/json.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_mislabelled(const struct container *c)
{
    struct mislabelled m;
    struct buf section;
    struct arena a;
    size_t at;

    arena_init(&a);
    buf_init(&section, 1u << 20);
    m = mislabelled_read(c, STR("orders, shop/*"), &a);
    m.meant.ns = m.meant.name = STR("checked"); /* by the caller */
    mislabelled_write_section(&m, c, &section);
    if (str_find(buf_str(&section), STR("\n["), &at) ||
        str_find(buf_str(&section), STR("\naccount"), &at))
        abort();
    buf_done(&section);
    arena_done(&a);
}

static void check(const struct container *c)
{
    static const struct addr host = {.family = 4, .ip = {10, 0, 0, 5}};
    struct container_service service;
    struct buf section;
    struct err err;
    size_t at;

    buf_init(&section, 1u << 20);
    if (container_read_service(c, &service, &err) == 0 &&
        container_write_section(c, &service, &host, &section, &err) == 0 &&
        (str_find(buf_str(&section), STR("\n["), &at) ||
         str_find(buf_str(&section), STR("\naccount"), &at)))
        abort();
    buf_done(&section);
    if (c->labels && c->address_count > 0)
        check_mislabelled(c);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str text = {(const char *)data, size};
    struct container_list list = {0};
    struct container labelled = {.addresses = {{.family = 4, .ip = {10}}, {.family = 6}},
                                 .address_count = 2,
                                 .labels = &(struct node){.kind = NODE_MAP}};
    struct arena ports;
    struct err err;

    if (container_list_parse(text, &list, &err) == 0) {
        container_list_keep_unlisted(&list, &list);
        for (size_t i = 0; i < list.count; i++)
            check(&list.items[i]);
    } else {
        (void)!container_api_parse_list(text, &list, &err);
    }
    container_api_judge_labels(&(struct container){0}, text);
    arena_init(&ports);
    container_api_read_ports(&(struct container){0}, text, &ports);
    arena_done(&ports);
    container_api_choose_addresses(&(struct container_list){.items = &labelled, .count = 1}, text);
    container_api_read_health(&(struct container_list){.items = &labelled, .count = 1}, text);
    (void)container_api_take_event(text, &list);
    container_list_done(&list);
    return 0;
}
