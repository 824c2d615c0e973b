#include "cmd/server/offline/replacement.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "cmd/cli/unit.h"
#include "cmd/server/offline/init_parts.h"
#include "cmd/server/storage/own_member.h"
#include "mesh/base/clock.h"

int replacement_stop_units(struct err *err)
{
    return unit_pause(SERVER_UNIT, err) || unit_pause(OWN_MEMBER_UNIT, err) ? -1 : 0;
}

const char *replacement_folder(const char *state_dir, struct arena *a, struct err *err)
{
    time_t now = (time_t)(clock_wall_ms() / 1000);
    char stamp[32] = "";
    struct tm tm;
    char *path;

    if (gmtime_r(&now, &tm))
        (void)strftime(stamp, sizeof(stamp), "%Y%m%d-%H%M%S", &tm); /* it fits */
    path = (char *)(uintptr_t)arena_printf(a, "%s/replaced-%s-XXXXXX", state_dir, stamp).p;
    if (mkdtemp(path))
        return path;
    (void)err_errno(err, ERR_IO, "%s", path);
    return NULL;
}

int replacement_keep(const char *state_dir, const char *name, const char *folder, struct arena *a,
                     struct err *err)
{
    const char *from = server_path(a, state_dir, name);

    if (rename(from, server_path(a, folder, name)) == 0 || errno == ENOENT)
        return 0;
    return err_errno(err, ERR_IO, "cannot move %s to %s", from, folder);
}
