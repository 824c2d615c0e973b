/* Any bytes are read as the files that an agent hands over; what is taken can be passed on. */
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "cmd/agent/disk/unsaved.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    int in = memfd_create("input", MFD_CLOEXEC), out = -1;
    struct unsaved u;
    struct err err;

    if (in < 0 || write(in, data, size) != (ssize_t)size)
        abort();
    unsaved_init(&u, "/nonexistent");
    if (unsaved_import(&u, in, &err) == 0) {
        const size_t count = u.files.count;

        if (unsaved_export(&u, &out, &err) || unsaved_import(&u, out, &err) ||
            u.files.count != count)
            abort();
        close(out);
    }
    close(in);
    unsaved_done(&u);
    return 0;
}
