/* The table of IPVS, as the kernel writes it. */
#include "cmd/agent/ports/director.h"

#include "test/test.h"

static bool is_at(const struct addr *a, const char *wanted)
{
    struct addr b;

    return *wanted ? addr_parse(str_from(wanted), &b) && addr_eq(a, &b) : !a->family;
}

TEST(services_of_tcp_and_of_marks_are_read_with_their_servers)
{
    static const char *const rows[][2] = {
        {"10.77.0.100:8080", ""}, {"10.77.0.100:8080", "10.77.0.13:8081"},
        {"[fd77::64]:443", ""},   {"", ""},
        {"", "[fd77::c]:80"},
    };
    struct str table = STR(
        "IP Virtual Server version 1.2.1 (size=4096)\n"
        "Prot LocalAddress:Port Scheduler Flags\n"
        "  -> RemoteAddress:Port Forward Weight ActiveConn InActConn\n"
        "TCP  0A4D0064:1F90 rr\n"
        "  -> 0A4D000D:1F91      Masq    1      0          0\n"
        "UDP  0A4D0064:0035 rr\n"
        "  -> 0A4D000C:0035      Route   1      0          0\n"
        "TCP  [fd77:0000:0000:0000:0000:0000:0000:0064]:01BB wlc persistent 360 00000080\n"
        "FWM  00000001 rr\n"
        "  -> [fd77:0000:0000:0000:0000:0000:0000:000c]:0050      Route   1      0          0\n");
    struct director_route row = {0};

    for (size_t i = 0; i < COUNT(rows); i++) {
        CHECK(director_next_route(&table, &row));
        CHECK(is_at(&row.service, rows[i][0]) && is_at(&row.server, rows[i][1]));
    }
    CHECK(!director_next_route(&table, &row));
}
