#include "cmd/agent/restart/successor.h"

#include "cmd/agent/capture/marks.h"

#define PART_MAX 9999u

/* "1.2.3" as 10002; patch releases are alike. */
static bool read_release(struct str text, uint64_t *out)
{
    struct str major, minor;
    uint64_t high, low;

    if (!str_cut(&text, '.', &major) || !str_cut(&text, '.', &minor) ||
        !str_uint(major, 0, PART_MAX, &high) || !str_uint(minor, 0, PART_MAX, &low))
        return false;
    *out = high * (PART_MAX + 1) + low;
    return true;
}

const char *successor_oldest(uint32_t mark_mask)
{
    return mark_mask == 0 || mark_mask == CAPTURE_MARK_MASK_OLD ? "0.3.0" : "0.4.0";
}

bool successor_version_is_too_old(struct str text, const char *oldest)
{
    struct str name;
    uint64_t its, least;

    return str_cut(&text, ' ', &name) && str_eq(name, STR("weft")) && read_release(text, &its) &&
           read_release(str_from(oldest), &least) && its < least;
}
