#include "cmd/server/storage/own_member.h"

#include "test/test.h"

TEST(etcd_3_6_follows_only_3_5_20_or_later)
{
    static const struct {
        const char *from, *to;
        bool is_allowed;
    } rows[] = {
        {"3.4.23", "3.5.16", true}, {"3.5.16", "3.5.21", true}, {"3.5.20", "3.6.0", true},
        {"3.6.4", "3.7.0", true},   {"", "3.6.4", true},        {"3.5.19", "3.6.0", false},
        {"3.5.3", "3.6.4", false},  {"3.4.23", "3.6.4", false}, {"3.5.16", "3.7.0", false},
    };
    struct err err;

    for (size_t i = 0; i < COUNT(rows); i++)
        CHECK_INT(own_member_check_upgrade(str_from(rows[i].from), str_from(rows[i].to), &err),
                  rows[i].is_allowed ? 0 : -1);
}
