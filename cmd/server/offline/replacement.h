/* What weft server recover and weft server join --replace share: they stop this machine's server,
 * and keep its files in a folder replaced-TIME of the state folder. */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/err.h"

/* Stop the units of the server and of its member of etcd. */
int replacement_stop_units(struct err *err) MUST_USE;
/* Make the folder, and return its path; NULL on failure. */
const char *replacement_folder(const char *state_dir, struct arena *a, struct err *err);
/* Move a file or folder of the state folder there, if it exists. */
int replacement_keep(const char *state_dir, const char *name, const char *folder, struct arena *a,
                     struct err *err) MUST_USE;
