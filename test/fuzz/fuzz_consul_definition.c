/* A registration by Consul's API: what is read must be read again from its copy, as the registry
 * asserts, and must be written as valid JSON. */
#include <stdlib.h>

#include "cmd/modules/consul/agent/definition.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"

static void check_again(const struct check_definition *d, struct arena *a)
{
    struct check_definition again;
    struct err err;

    if (check_definition_read(node_copy(a, d->node), d->id, a, &again, &err) ||
        !str_eq(again.id, d->id))
        abort();
}

static void check_service(const struct service_definition *s, struct arena *a)
{
    struct buf text;
    struct json_writer w = json_writer(&text);
    struct node *root;
    struct err err;

    buf_init(&text, 16u << 20);
    json_object(&w, NULL);
    service_definition_write(s, &w);
    json_end(&w);
    if (json_read(buf_str(&text), a, &root, &err) || !str_eq(node_text(root, "ID"), s->id))
        abort();
    for (size_t i = 0; i < s->check_count; i++)
        check_again(&s->checks[i], a);
    buf_done(&text);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct service_definition s;
    struct check_definition d;
    struct node *root;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (json_read((struct str){(const char *)data, size}, &a, &root, &err) == 0) {
        if (service_definition_read(root, &a, &s, &err) == 0)
            check_service(&s, &a);
        if (check_definition_read(root, STR_NONE, &a, &d, &err) == 0)
            check_again(&d, &a);
    }
    arena_done(&a);
    return 0;
}
