/* The ports that a boot closes without guard.json. */
#include "cmd/agent/ports/fallback_ports.h"

#include "cmd/agent/config/settings.h"
#include "mesh/os/file.h"
#include "test/test.h"

TEST(saved_ports_are_closed_but_not_those_of_sshd)
{
    static const char *const files[][2] = {
        {"port-owners.json", "[{\"port\":8080},{\"port\":2222},{\"port\":22}]"},
        {"container-ports.json", "[8080,8081]"},
        {"ssh-ports.json", "[2222]"},
    };
    char folder[] = "/tmp/weft-fallback-XXXXXX", path[64];
    const struct agent_settings s = {.config_dir = folder, .state_dir = folder};
    uint16_t ports[4];
    struct err err;

    CHECK(mkdtemp(folder) != NULL);
    for (size_t i = 0; i < COUNT(files); i++) {
        (void)snprintf(path, sizeof(path), "%s/%s", folder, files[i][0]);
        CHECK_INT(file_write(path, str_from(files[i][1]), 0600, &err), 0);
    }
    CHECK_INT(fallback_ports_list(&s, ports, COUNT(ports)), 2);
    CHECK(ports[0] == 8080 && ports[1] == 8081);
    CHECK_INT(fallback_ports_list(&s, ports, 1), 1);
    CHECK_INT(file_remove_tree(folder, &err), 0);
}
