#include "proxy/telemetry/outcome.h"

#include <string.h>

static const struct {
    unsigned flag, status;
    const char *details;
    bool is_error;
    const char *body, *text, *code;
} rows[OUTCOMES] = {
#define OUTCOME(name, flag, status, details, is_error, body, text)                                 \
    [OUTCOME_##name] = {RF_##flag, status, details, is_error, body, text, #name},
#include "proxy/telemetry/outcome.def"
#undef OUTCOME
};

/* By the bits of enum response_flag. */
static const struct {
    const char *name, *long_name;
    unsigned of_envoy; /* its CoreResponseFlag */
} flag_names[] = {
    {"UH", "NoHealthyUpstream", BIT(1)},
    {"UT", "UpstreamRequestTimeout", BIT(2)},
    {"LR", "LocalReset", BIT(3)},
    {"UR", "UpstreamRemoteReset", BIT(4)},
    {"UF", "UpstreamConnectionFailure", BIT(5)},
    {"UC", "UpstreamConnectionTermination", BIT(6)},
    {"UO", "UpstreamOverflow", BIT(7)},
    {"NR", "NoRouteFound", BIT(8)},
    {"DC", "DownstreamConnectionTermination", BIT(14)},
    {"URX", "UpstreamRetryLimitExceeded", BIT(15)},
    {"SI", "StreamIdleTimeout", BIT(16)},
    {"IH", "InvalidEnvoyRequestHeaders", BIT(17)},
    {"DPE", "DownstreamProtocolError", BIT(18)},
    {"UPE", "UpstreamProtocolError", BIT(23)},
    {"NC", "NoClusterFound", BIT(24)},
    {"UDO", "UnconditionalDropOverload", BIT(29)},
    {"DI", "DelayInjected", BIT(9)},
    {"FI", "FaultInjected", BIT(10)},
    {"DT", "DurationTimeout", BIT(22)},
    {"RL", "RateLimited", BIT(11)},
    {"UAEX", "UnauthorizedExternalService", BIT(12)},
    {"FO", "FailedOpen", 0},
};

unsigned outcome_flag(enum outcome o)
{
    return rows[o].flag;
}

unsigned outcome_status(enum outcome o)
{
    return rows[o].status;
}

const char *outcome_details(enum outcome o)
{
    return rows[o].details;
}

bool outcome_is_error(enum outcome o)
{
    return rows[o].is_error;
}

const char *outcome_body(enum outcome o)
{
    return rows[o].body;
}

const char *outcome_text(enum outcome o)
{
    return rows[o].text;
}

const char *outcome_code(enum outcome o)
{
    return rows[o].code;
}

static const char *join(unsigned flags, bool is_long, char *text, size_t room)
{
    size_t n = 0;

    for (size_t i = 0; i < COUNT(flag_names) && flags >> i; i++) {
        const char *name;
        size_t length;

        if (!(flags & BIT(i)))
            continue;
        name = is_long ? flag_names[i].long_name : flag_names[i].name;
        length = strlen(name);
        if (n + length + 2 > room)
            continue;
        if (n > 0)
            text[n++] = ',';
        memcpy(text + n, name, length);
        n += length;
    }
    if (n == 0)
        text[n++] = '-';
    text[n] = 0;
    return text;
}

const char *response_flags_format(unsigned flags, char *text)
{
    return join(flags, false, text, RESPONSE_FLAGS_TEXT);
}

const char *response_flags_format_long(unsigned flags, char *text, size_t room)
{
    return join(flags, true, text, room);
}

unsigned response_flags_of_envoy(unsigned flags)
{
    unsigned bits = 0;

    for (size_t i = 0; i < COUNT(flag_names); i++)
        bits |= flags & BIT(i) ? flag_names[i].of_envoy : 0;
    return bits;
}
