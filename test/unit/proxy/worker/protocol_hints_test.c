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
    static struct speakers s;
    struct addr a = at("10.0.0.1:25"), other = at("10.0.0.1:80"), six = at("[fd00::1]:25"),
                own = {.port = 25};

    CHECK_INT(speakers_first(&s, &a), SPEAKER_UNKNOWN);
    speakers_note(&s, &a, SPEAKER_SERVER);
    CHECK_INT(speakers_first(&s, &a), SPEAKER_SERVER);
    CHECK_INT(speakers_first(&s, &other), SPEAKER_UNKNOWN);
    CHECK_INT(speakers_first(&s, &six), SPEAKER_UNKNOWN);
    CHECK_INT(speakers_first(&s, &own), SPEAKER_UNKNOWN);
    speakers_note(&s, &a, SPEAKER_CLIENT);
    CHECK_INT(speakers_first(&s, &a), SPEAKER_CLIENT);
}

TEST(silence_is_short_where_the_server_speaks_first)
{
    static struct speakers s;
    struct addr smtp = at("10.0.0.1:2525"), web = at("10.0.0.1:80"), caller = at("10.0.0.9:40000");

    CHECK_INT(speakers_silence_ms(&s, &smtp, false, NULL), LIMIT_SILENT_UNKNOWN_MS);
    CHECK_INT(speakers_silence_ms(&s, &smtp, false, &caller), LIMIT_SILENT_UNKNOWN_MS);
    CHECK_INT(speakers_silence_ms(&s, &smtp, true, NULL), LIMIT_SILENT_PLAIN_MS);
    CHECK_INT(speakers_silence_ms(&s, &smtp, true, &caller), LIMIT_SILENT_MS);
    speakers_note(&s, &smtp, SPEAKER_SERVER);
    CHECK_INT(speakers_silence_ms(&s, &smtp, false, NULL), LIMIT_SILENT_PLAIN_MS);
    CHECK_INT(speakers_silence_ms(&s, &smtp, false, &caller), LIMIT_SILENT_MS);
    speakers_note(&s, &web, SPEAKER_CLIENT);
    CHECK_INT(speakers_silence_ms(&s, &web, false, &caller), 0);
}

/* A ClientHello that was lost comes after a fifth of a second, at best. */
TEST(a_caller_of_the_mesh_has_more_time_whatever_its_port)
{
    static struct speakers s;
    struct addr smtp = at("10.0.0.1:2525"), a = at("10.0.0.1:40000"), later = at("10.0.0.1:40001"),
                other = at("10.0.0.2:40000");

    speakers_note_caller(&s, &a, CALLER_MESH);
    CHECK_INT(speakers_silence_ms(&s, &smtp, true, &later), LIMIT_SILENT_MESH_MS);
    CHECK_INT(speakers_silence_ms(&s, &smtp, true, &other), LIMIT_SILENT_MS);
    speakers_note_caller(&s, &later, CALLER_PLAIN);
    CHECK_INT(speakers_silence_ms(&s, &smtp, true, &a), LIMIT_SILENT_MIXED_MS);
    speakers_note_caller(&s, &other, CALLER_PLAIN);
    CHECK_INT(speakers_silence_ms(&s, &smtp, true, &other), LIMIT_SILENT_MS);
}

/* Never one service's note for another's. */
TEST(colliding_entries_replace_each_other)
{
    static struct speakers s;
    unsigned known = 0;

    for (unsigned i = 1; i <= 4 * SPEAKER_SLOTS; i++)
        speakers_note(&s, &(struct addr){.port = (uint16_t)i},
                      i % 2 ? SPEAKER_CLIENT : SPEAKER_SERVER);
    for (unsigned i = 1; i <= 4 * SPEAKER_SLOTS; i++) {
        enum speaker who = speakers_first(&s, &(struct addr){.port = (uint16_t)i});

        CHECK(who == SPEAKER_UNKNOWN || who == (i % 2 ? SPEAKER_CLIENT : SPEAKER_SERVER));
        known += who != SPEAKER_UNKNOWN;
    }
    CHECK(known > SPEAKER_SLOTS / 2 && known <= SPEAKER_SLOTS);
}
