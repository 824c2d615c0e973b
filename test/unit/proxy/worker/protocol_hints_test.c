#include "mesh/base/limits.h"
#include "proxy/worker/protocol_hints.h"
#include "test/test.h"

static struct addr at(const char *text)
{
    struct addr a;

    CHECK(addr_parse(str_from(text), &a));
    return a;
}

TEST(the_last_note_about_a_service_counts)
{
    static struct protocol_hints s;
    struct addr a = at("10.0.0.1:25"), other = at("10.0.0.1:80"), six = at("[fd00::1]:25"),
                own = {.port = 25};

    CHECK_INT(protocol_hints_first_sender(&s, &a), FIRST_SENDER_UNKNOWN);
    protocol_hints_note(&s, &a, FIRST_SENDER_SERVER);
    CHECK_INT(protocol_hints_first_sender(&s, &a), FIRST_SENDER_SERVER);
    CHECK_INT(protocol_hints_first_sender(&s, &other), FIRST_SENDER_UNKNOWN);
    CHECK_INT(protocol_hints_first_sender(&s, &six), FIRST_SENDER_UNKNOWN);
    CHECK_INT(protocol_hints_first_sender(&s, &own), FIRST_SENDER_UNKNOWN);
    protocol_hints_note(&s, &a, FIRST_SENDER_CLIENT);
    CHECK_INT(protocol_hints_first_sender(&s, &a), FIRST_SENDER_CLIENT);
}

TEST(silence_is_short_where_the_server_speaks_first)
{
    static struct protocol_hints s;
    struct addr smtp = at("10.0.0.1:2525"), web = at("10.0.0.1:80"), caller = at("10.0.0.9:40000");

    CHECK_INT(protocol_hints_silence_ms(&s, &smtp, false, NULL), LIMIT_SILENT_UNKNOWN_MS);
    CHECK_INT(protocol_hints_silence_ms(&s, &smtp, false, &caller), LIMIT_SILENT_UNKNOWN_MS);
    CHECK_INT(protocol_hints_silence_ms(&s, &smtp, true, NULL), LIMIT_SILENT_PLAIN_MS);
    CHECK_INT(protocol_hints_silence_ms(&s, &smtp, true, &caller), LIMIT_SILENT_MS);
    protocol_hints_note(&s, &smtp, FIRST_SENDER_SERVER);
    CHECK_INT(protocol_hints_silence_ms(&s, &smtp, false, NULL), LIMIT_SILENT_PLAIN_MS);
    CHECK_INT(protocol_hints_silence_ms(&s, &smtp, false, &caller), LIMIT_SILENT_MS);
    protocol_hints_note(&s, &web, FIRST_SENDER_CLIENT);
    CHECK_INT(protocol_hints_silence_ms(&s, &web, false, &caller), 0);
}

/* A ClientHello that was lost comes after a fifth of a second, at best. */
TEST(a_caller_of_the_mesh_has_more_time_whatever_its_port)
{
    static struct protocol_hints s;
    struct addr smtp = at("10.0.0.1:2525"), a = at("10.0.0.1:40000"), later = at("10.0.0.1:40001"),
                other = at("10.0.0.2:40000");

    protocol_hints_note_caller(&s, &a, CALLER_MESH);
    CHECK_INT(protocol_hints_silence_ms(&s, &smtp, true, &later), LIMIT_SILENT_MESH_MS);
    CHECK_INT(protocol_hints_silence_ms(&s, &smtp, true, &other), LIMIT_SILENT_MS);
    protocol_hints_note_caller(&s, &later, CALLER_PLAIN);
    CHECK_INT(protocol_hints_silence_ms(&s, &smtp, true, &a), LIMIT_SILENT_MIXED_MS);
    protocol_hints_note_caller(&s, &other, CALLER_PLAIN);
    CHECK_INT(protocol_hints_silence_ms(&s, &smtp, true, &other), LIMIT_SILENT_MS);
}

/* Never one service's note for another's. */
TEST(colliding_entries_replace_each_other)
{
    static struct protocol_hints s;
    unsigned known = 0;

    for (unsigned i = 1; i <= 4 * PROTOCOL_HINTS_SLOTS; i++)
        protocol_hints_note(&s, &(struct addr){.port = (uint16_t)i},
                            i % 2 ? FIRST_SENDER_CLIENT : FIRST_SENDER_SERVER);
    for (unsigned i = 1; i <= 4 * PROTOCOL_HINTS_SLOTS; i++) {
        enum first_sender who =
            protocol_hints_first_sender(&s, &(struct addr){.port = (uint16_t)i});

        CHECK(who == FIRST_SENDER_UNKNOWN ||
              who == (i % 2 ? FIRST_SENDER_CLIENT : FIRST_SENDER_SERVER));
        known += who != FIRST_SENDER_UNKNOWN;
    }
    CHECK(known > PROTOCOL_HINTS_SLOTS / 2 && known <= PROTOCOL_HINTS_SLOTS);
}
