#include "mesh/format/tar.h"

#include <stdio.h>
#include <string.h>

#define BLOCK_BYTES 512u

struct tar_header {
    char name[100], mode[8], uid[8], gid[8], size[12], mtime[12], checksum[8], type, link[100];
    char magic[6], version[2], user[32], group[32], major[8], minor[8], folder[155], unused[12];
};

_Static_assert(sizeof(struct tar_header) == BLOCK_BYTES, "a header is one block");

static const char zeros[BLOCK_BYTES];

/* The last byte of the field stays NUL. */
static void put_octal(char *field, size_t size, uint64_t value)
{
    for (size_t i = size - 1; i > 0; i--, value >>= 3)
        field[i - 1] = (char)('0' + (value & 7));
}

void tar_add(struct buf *archive, struct str folder, struct str name, struct str contents,
             int64_t wall_ms)
{
    struct tar_header h = {.mode = "0000600",
                           .uid = "0000000",
                           .gid = "0000000",
                           .type = '0',
                           .magic = "ustar",
                           .version = {'0', '0'}};
    const unsigned char *bytes = (const unsigned char *)&h;
    uint64_t sum = sizeof(h.checksum) * ' '; /* the checksum counts as blanks */

    memcpy(h.folder, folder.p, MIN(folder.n, sizeof(h.folder)));
    memcpy(h.name, name.p, MIN(name.n, sizeof(h.name)));
    put_octal(h.size, sizeof(h.size), contents.n);
    put_octal(h.mtime, sizeof(h.mtime), (uint64_t)wall_ms / 1000);
    for (size_t i = 0; i < sizeof(h); i++)
        sum += bytes[i];
    put_octal(h.checksum, sizeof(h.checksum), sum);
    buf_add(archive, (struct str){(const char *)&h, sizeof(h)});
    buf_add(archive, contents);
    buf_add(archive, (struct str){zeros, (BLOCK_BYTES - contents.n % BLOCK_BYTES) % BLOCK_BYTES});
}

void tar_end(struct buf *archive)
{
    for (int i = 0; i < 2; i++)
        buf_add(archive, (struct str){zeros, BLOCK_BYTES});
}
