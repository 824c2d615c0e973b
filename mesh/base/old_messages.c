#include "mesh/base/old_messages.h"

enum position { AT_START, ANYWHERE };

static const struct {
    enum old_message kind;
    enum position position;
    const char *words, *code;
} rows[] = {
    {OLD_CALL_CAUSE, AT_START, "the endpoint answered", "ANSWERED"},
    {OLD_CALL_CAUSE, AT_START, "the client left before the answer was complete", "CLIENT_GONE"},
    {OLD_REFUSAL, ANYWHERE, "so do not repeat it", "not-copied"},
    {OLD_REFUSAL, ANYWHERE, "is not a host name", "bad-host-name"},
    {OLD_NOTE, ANYWHERE, "set default_caller = true for it", "settings"},
    {OLD_NOTE, ANYWHERE, "its name does not end in .ini", "settings"},
    {OLD_NOTE, AT_START, "this host does not have the address", "settings"},
    {OLD_NOTE, ANYWHERE, "also to non-members", "settings"},
    {OLD_NOTE, ANYWHERE, ": weft undrain", "drain"},
};

struct str old_message_code(enum old_message kind, struct str sentence)
{
    for (size_t i = 0; i < COUNT(rows); i++) {
        size_t at;

        if (rows[i].kind == kind && str_find(sentence, str_from(rows[i].words), &at) &&
            (rows[i].position == ANYWHERE || at == 0))
            return str_from(rows[i].code);
    }
    return STR("");
}
