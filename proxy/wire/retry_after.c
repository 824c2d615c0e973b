#include "proxy/wire/retry_after.h"

#include <time.h>

/* RFC 9110, 5.6.7 has three formats. */
static bool parse_date(struct str s, int64_t *wall_ms)
{
    static const char *const formats[] = {"%a, %d %b %Y %H:%M:%S GMT", "%A, %d-%b-%y %H:%M:%S GMT",
                                          "%a %b %d %H:%M:%S %Y"};
    char text[64];

    str_fit(text, sizeof(text), s);
    for (size_t i = 0; i < COUNT(formats); i++) {
        struct tm t = {0};
        const char *end = strptime(text, formats[i], &t);

        if (end && *end == '\0') {
            *wall_ms = (int64_t)timegm(&t) * 1000;
            return true;
        }
    }
    return false;
}

int64_t retry_after_ms(const struct http_head *h, int64_t now_ms, int64_t max_ms)
{
    struct str value, date;
    uint64_t seconds;
    int64_t at_ms;

    if (!http_get(h, STR("retry-after"), &value))
        return 0;
    if (str_uint(value, 0, UINT64_MAX, &seconds))
        return (int64_t)MIN(seconds, (uint64_t)max_ms / 1000) * 1000;
    if (!parse_date(value, &at_ms))
        return 0;
    if (http_get(h, STR("date"), &date))
        (void)parse_date(date, &now_ms); /* a malformed one leaves it */
    return at_ms > now_ms ? MIN(at_ms - now_ms, max_ms) : 0;
}
