/* SQLite is real, and opens its files by itself. Each connection gets a descriptor, so that the end
 * of its process rolls back its transaction and releases its locks. */
#include "test/sim/system/parts.h"

struct database {
    struct description description;
    sqlite3 *connection;
};

static void close_database(struct description *d)
{
    sqlite3 *connection = ((struct database *)d)->connection;
    sqlite3_stmt *statement;

    while ((statement = sqlite3_next_stmt(connection, NULL)))
        sqlite3_finalize(statement);
    sqlite3_close(connection);
    sim_free(d);
}

static const struct description_ops database_ops = {.close = close_database};

/* All processes share the library, so none may replace its allocator. */
int sim_sqlite3_config(int option, ...)
{
    return SQLITE_MISUSE;
}

int sim_sqlite3_open_v2(const char *path, sqlite3 **out, int flags, const char *vfs)
{
    struct database *d = sim_calloc(1, sizeof(*d));
    char real[PATH_MAX];
    int result;

    if (strncmp(path, "file:", 5) == 0) /* of a copy that is only read */
        path = strtok(str_dup(str_from(path + 5)), "?");
    result = sqlite3_open_v2(host_path(current->process->host, path, real), out, flags, vfs);
    d->connection = *out;
    descriptor_add(&d->description, &database_ops, 0);
    return result;
}

int sim_sqlite3_close(sqlite3 *connection)
{
    for (int fd = 0; fd < DESCRIPTORS_MAX; fd++) {
        const struct database *d = descriptor_find(fd, &database_ops);

        if (d && d->connection == connection)
            sim_close(fd);
    }
    return SQLITE_OK;
}
