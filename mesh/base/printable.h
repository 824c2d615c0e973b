/* Which characters may go into a log as they are. */
#pragma once

#include "mesh/base/str.h"

/* The size of the first character of `s`. It is 0 for what a terminal would act on or a reader take
 * for the end of a line: C0 and C1 controls, DEL, U+2028, U+2029, and bytes that are not UTF-8. */
static inline size_t printable_size(struct str s)
{
    const unsigned char *p = (const unsigned char *)s.p;
    size_t n = str_utf8(s);

    if (n == 1)
        return p[0] >= 0x20 && p[0] != 0x7f;
    if ((n == 2 && p[0] == 0xc2 && p[1] < 0xa0) ||
        (n == 3 && p[0] == 0xe2 && p[1] == 0x80 && (p[2] == 0xa8 || p[2] == 0xa9)))
        return 0;
    return n;
}
