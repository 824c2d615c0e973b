/* The limit of the remembered verdicts. test_container_verdicts.py has their use. */
#include "cmd/agent/containers/accepted_containers.h"

#include <unistd.h>

#include "cmd/agent/state/state_file.h"
#include "test/test.h"

TEST(the_oldest_container_that_does_not_run_is_forgotten)
{
    char folder[] = "/tmp/weft-accepted-XXXXXX", path[PATH_MAX];
    const struct node labels = {.kind = NODE_MAP};
    struct container_list list = {.count = ACCEPTED_CONTAINERS_MAX};
    struct accepted_containers *a;
    struct state_dir *files;

    CHECK(mkdtemp(folder) != NULL);
    files = state_dir_new(folder);
    a = accepted_containers_new(files);
    arena_init(&list.arena);
    list.items = ARENA_ARRAY(&list.arena, list.count, struct container);
    for (size_t i = 0; i < list.count; i++)
        list.items[i] =
            (struct container){.id = arena_printf(&list.arena, "%zu", i), .labels = &labels};
    accepted_containers_apply(a, &list);
    list.items[1].id = STR("new");
    list.count = 2;
    accepted_containers_apply(a, &list);
    accepted_containers_free(a);

    a = accepted_containers_new(files);
    list.items[1].id = STR("1");
    list.count = 3;
    for (size_t i = 0; i < list.count; i++) {
        list.items[i].refusal = STR("its image has been deleted");
        list.items[i].is_unjudged = true;
    }
    accepted_containers_apply(a, &list);
    for (size_t i = 0; i < list.count; i++)
        CHECK_INT(list.items[i].refusal.n > 0, i == 1);
    accepted_containers_free(a);
    container_list_done(&list);
    CHECK_INT(unlink(state_file_path(files, "accepted-containers.json", path)), 0);
    CHECK_INT(rmdir(folder), 0);
    state_dir_free(files);
}
