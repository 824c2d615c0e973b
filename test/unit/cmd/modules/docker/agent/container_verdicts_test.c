/* The limit of the remembered verdicts. test_container_verdicts.py has their use. */
#include "cmd/modules/docker/agent/container_verdicts.h"

#include <unistd.h>

#include "cmd/agent/disk/state_file.h"
#include "test/test.h"

TEST(the_oldest_container_that_does_not_run_is_forgotten)
{
    char folder[] = "/tmp/weft-accepted-XXXXXX", path[PATH_MAX];
    const struct node labels = {.kind = NODE_MAP};
    struct container_list list = {.count = CONTAINER_VERDICTS_MAX};
    struct container_verdicts *a;
    struct state_dir *files;

    CHECK(mkdtemp(folder) != NULL);
    files = state_dir_new(folder);
    a = container_verdicts_new(files);
    arena_init(&list.arena);
    list.items = ARENA_ARRAY(&list.arena, list.count, struct container);
    for (size_t i = 0; i < list.count; i++)
        list.items[i] =
            (struct container){.id = arena_printf(&list.arena, "%zu", i), .labels = &labels};
    container_verdicts_apply(a, &list);
    list.items[1].id = STR("new");
    list.count = 2;
    container_verdicts_apply(a, &list);
    container_verdicts_free(a);

    a = container_verdicts_new(files);
    list.items[1].id = STR("1");
    list.count = 3;
    for (size_t i = 0; i < list.count; i++)
        list.items[i].refusal = STR("its image has been deleted");
    container_verdicts_apply(a, &list);
    for (size_t i = 0; i < list.count; i++)
        CHECK_INT(list.items[i].refusal.n > 0, i == 1);
    container_verdicts_free(a);
    container_list_done(&list);
    CHECK_INT(unlink(state_file_path(files, "container-verdicts.json", path)), 0);
    CHECK_INT(rmdir(folder), 0);
    state_dir_free(files);
}
