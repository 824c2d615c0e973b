/* Which characters may go into a log or to a terminal as they are. */
#pragma once

#include "mesh/base/str.h"

/* The size of the first character of `s`. It is 0 for what a terminal would act on or a reader take
 * for the end of a line: C0 and C1 controls, DEL, U+2028, U+2029, the marks and overrides of
 * direction, and bytes that are not UTF-8. */
static inline size_t printable_size(struct str s)
{
    const unsigned char *p = (const unsigned char *)s.p;
    size_t n = str_utf8(s);
    unsigned c;

    if (n == 1)
        return p[0] >= 0x20 && p[0] != 0x7f;
    if (n == 2 && p[0] == 0xc2 && p[1] < 0xa0)
        return 0;
    if (n != 3 || p[0] != 0xe2)
        return n;
    c = 0x2000u | (p[1] & 0x3fu) << 6 | (p[2] & 0x3fu);
    if (c == 0x200e || c == 0x200f || (c >= 0x2028 && c <= 0x202e) || (c >= 0x2066 && c <= 0x2069))
        return 0;
    return n;
}
