/* A pattern, a NUL, and the text that it is tried on at every place. */
#include "cmd/modules/extensions/common/lua_pattern.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str text = {(const char *)data, size}, pattern;
    struct lua_match m;

    if (!str_cut(&text, '\0', &pattern))
        return 0;
    m = (struct lua_match){.text = text, .pattern = pattern, .steps = 100000};
    for (size_t at = 0; at <= text.n && !m.wrong; at++) {
        if (!lua_match_at(&m, at))
            continue;
        if (m.whole.p < text.p || m.whole.p + m.whole.n > text.p + text.n)
            __builtin_trap();
        for (size_t i = 0; i < m.capture_count; i++) {
            const struct lua_capture *c = &m.captures[i];

            if (c->text.p < text.p || c->text.p + c->text.n > text.p + text.n)
                __builtin_trap();
        }
    }
    return 0;
}
