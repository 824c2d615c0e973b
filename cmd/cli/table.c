#include "cmd/cli/table.h"

#include <stdio.h>
#include <string.h>

#include "cmd/cli/screen.h"
#include "mesh/base/limits.h"
#include "mesh/schema/instance_state.h"

#define COLUMNS_MAX (12 + TABLE_WIDE_MAX)
#define PATH_BYTES  128

const struct table_column table_objects[] = {
    {"NAMESPACE", "metadata.namespace"        },
    {"KIND",      "kind"                      },
    {"NAME",      "metadata.name"             },
    {"REVISION",  "metadata.resourceVersion"  },
    {"CREATED",   "metadata.creationTimestamp"},
    {NULL,        NULL                        }
};
const struct table_column table_hosts[] = {
    {"NAME",      "name"     },
    {"ADDRESS",   "address"  },
    {"STATE",     "state"    },
    {"CONNECTED", "connected"},
    {"IN SYNC",   "inSync"   },
    {"REVISION",  "revision" },
    {"LAST SEEN", "lastSeen" },
    {"ENDPOINTS", "endpoints"},
    {"SERVICES",  "services" },
    {"NOT USED",  "withdrawn"},
    {"ID",        "id"       },
    {NULL,        NULL       }
};
const struct table_column table_services[] = {
    {"NAMESPACE", "namespace"},
    {"NAME",      "name"     },
    {"PORTS",     "ports"    },
    {"ADDRESS",   "vip4"     },
    {"ADDRESS6",  "vip6"     },
    {"FQDN",      "fqdn"     },
    {NULL,        NULL       }
};
const struct table_column table_endpoints[] = {
    {"SERVICE",   "service"            },
    {"ENDPOINTS", "endpoints.workloads"},
    {NULL,        NULL                 }
};
const struct table_column table_certificates[] = {
    {"IDENTITY",  "identity"},
    {"NOT AFTER", "notAfter"},
    {"HOST",      "host"    },
    {"SERIAL",    "serial"  },
    {NULL,        NULL      }
};
const struct table_column table_tokens[] = {
    {"ID",        "id"      },
    {"STATE",     "state"   },
    {"USES LEFT", "usesLeft"},
    {"EXPIRES",   "expires" },
    {"SERVICES",  "services"},
    {"CREATOR",   "creator" },
    {"ADMITS",    "admits"  },
    {NULL,        NULL      }
};
const struct table_column table_revisions[] = {
    {"REVISION", "revision"},
    {"AT",       "at"      },
    {"WHO",      "who"     },
    {"CREATED",  "created" },
    {"CHANGED",  "changed" },
    {"DELETED",  "deleted" },
    {"MESSAGE",  "message" },
    {NULL,       NULL      }
};
const struct table_column table_audit[] = {
    {"NUMBER",  "n"      },
    {"TIME",    "at"     },
    {"ACTION",  "action" },
    {"OBJECT",  "object" },
    {"ACTOR",   "actor"  },
    {"SOURCE",  "source" },
    {"VERDICT", "verdict"},
    {"MESSAGE", "message"},
    {NULL,      NULL     }
};
const struct table_column table_failures[] = {
    {"TIME",     "time"      },
    {"CALLER",   "caller"    },
    {"SERVICE",  "service"   },
    {"METHOD",   "method"    },
    {"PATH",     "path"      },
    {"STATUS",   "status"    },
    {"FLAGS",    "flags"     },
    {"ENDPOINT", "endpoint"  },
    {"MS",       "durationMs"},
    {"REASON",   "reason"    },
    {"ID",       "requestId" },
    {NULL,       NULL        }
};
const struct table_column table_mesh_failures[] = {
    {"TIME",     "time"      },
    {"HOST",     "host"      },
    {"CALLER",   "caller"    },
    {"SERVICE",  "service"   },
    {"METHOD",   "method"    },
    {"PATH",     "path"      },
    {"STATUS",   "status"    },
    {"FLAGS",    "flags"     },
    {"ENDPOINT", "endpoint"  },
    {"MS",       "durationMs"},
    {"REASON",   "reason"    },
    {"ID",       "requestId" },
    {NULL,       NULL        }
};

/* What stands for an element of a list in one word. */
static void print_element(const struct node *n, struct buf *out)
{
    struct str name = node_text(n, "name"), number = node_text(n, "number"),
               address = node_text(n, node_get(n, STR("dnsName")) ? "dnsName" : node_get(n, STR("socket")) ? "socket" : "address");

    if (n->kind != NODE_MAP) {
        buf_add(out, n->text);
        return;
    }
    if (number.n && !str_eq(number, STR("0")))
        buf_add(out, number);
    if (number.n && !str_eq(number, STR("0")) && name.n)
        buf_addc(out, '/');
    buf_add(out, name);
    if (address.n) {
        buf_addc(out, '@');
        buf_add(out, address);
    }
    if (instance_state_of(node_text(n, "withdrawn")) == INSTANCE_STANDBY)
        buf_adds(out, " (standby)");
    else if (node_text(n, "withdrawn").n)
        buf_adds(out, " (not used)");
    else if (node_get(n, STR("failingUntilMs")))
        buf_adds(out, " (failing)");
}

/* KEY=VALUE for each scalar below a map. */
static void print_pairs(const struct node *map, struct buf *out)
{
    for (const struct node *e = map->first; e; e = e->next) {
        if (e->kind == NODE_MAP) {
            print_pairs(e, out);
            continue;
        }
        buf_adds(out, out->n ? "," : "");
        screen_text(out, e->key);
        buf_addc(out, '=');
        screen_text(out, e->text);
    }
}

static void print_cell(const struct node *row, const char *path, struct buf *out)
{
    const char *member = strstr(path, "[].");
    char list[PATH_BYTES];
    const struct node *n;

    str_fit(list, sizeof(list), (struct str){path, member ? (size_t)(member - path) : strlen(path)});
    n = node_path(row, list);
    buf_clear(out);
    if (n && n->kind == NODE_MAP)
        print_pairs(n, out);
    else if (n && n->kind != NODE_LIST)
        screen_text(out, n->text);
    for (const struct node *e = n && n->kind == NODE_LIST ? n->first : NULL; e; e = e->next) {
        if (e != n->first)
            buf_addc(out, ',');
        if (member)
            screen_text(out, node_text(e, member + strlen("[].")));
        else
            print_element(e, out);
    }
    if (out->n == 0)
        buf_addc(out, '-');
}

/* The number of leading columns that fit into `room`; at least one. */
static size_t count_fitting(const int *width, size_t count, size_t room)
{
    size_t used = (size_t)width[0], n = 1;

    while (n < count && (used += 2 + (size_t)width[n]) <= room)
        n++;
    return n;
}

/* Print the cells of `columns` that are not empty below their row, each with its heading. */
static void print_folded(const struct node *row, const struct table_column *columns, size_t room,
                         struct buf *cell)
{
    struct buf line, out;

    buf_init(&line, LIMIT_API_BODY_BYTES);
    buf_init(&out, LIMIT_API_BODY_BYTES * 2u);
    for (; columns->heading; columns++) {
        print_cell(row, columns->path, cell);
        if (str_eq(buf_str(cell), STR("-")))
            continue;
        if (line.n > 0 && line.n + strlen(columns->heading) + cell->n + 4 > room) {
            screen_wrap(&out, buf_str(&line), room, 4);
            buf_clear(&line);
        }
        buf_printf(&line, "  %s: %.*s", columns->heading, STR_ARG(buf_str(cell)));
    }
    screen_wrap(&out, buf_str(&line), room, 4);
    printf("%.*s", STR_ARG(buf_str(&out)));
    buf_done(&line);
    buf_done(&out);
}

static void print_table(const struct node *root, const struct node *items,
                        const struct table_column *columns, size_t room)
{
    int width[COLUMNS_MAX] = {0};
    size_t count = 0;
    struct buf cell;

    buf_init(&cell, LIMIT_API_BODY_BYTES);
    for (; columns[count].heading; count++)
        width[count] = (int)str_from(columns[count].heading).n;
    for (const struct node *n = items ? items->first : root; n; n = items ? n->next : NULL) {
        for (size_t i = 0; i < count; i++) {
            print_cell(n, columns[i].path, &cell);
            width[i] = MAX(width[i], (int)cell.n);
        }
    }
    count = MIN(count, count_fitting(width, count, room));
    for (size_t i = 0; i < count; i++)
        printf("%-*s%s", i + 1 < count ? width[i] : 0, columns[i].heading,
               i + 1 < count ? "  " : "\n");
    for (const struct node *n = items ? items->first : root; n; n = items ? n->next : NULL) {
        for (size_t i = 0; i < count; i++) {
            print_cell(n, columns[i].path, &cell);
            printf("%-*.*s%s", i + 1 < count ? width[i] : 0, STR_ARG(buf_str(&cell)),
                   i + 1 < count ? "  " : "\n");
        }
        if (columns[count].heading)
            print_folded(n, &columns[count], room, &cell);
    }
    buf_done(&cell);
}

static bool is_wide;

void table_stop_folding(void)
{
    is_wide = true;
}

bool table_is_folded(void)
{
    return !is_wide && screen_columns() != SIZE_MAX;
}

void table_print(const struct node *root, const struct node *items,
                 const struct table_column *columns)
{
    print_table(root, items, columns, table_is_folded() ? screen_columns() : SIZE_MAX);
}

static bool has_value(const struct node *root, const struct node *items, const char *path)
{
    struct buf cell;
    bool has = false;

    buf_init(&cell, LIMIT_API_BODY_BYTES);
    for (const struct node *n = items ? items->first : root; n && !has; n = items ? n->next : NULL) {
        print_cell(n, path, &cell);
        has = !str_eq(buf_str(&cell), STR("-"));
    }
    buf_done(&cell);
    return has;
}

void table_print_wide(const struct node *root, const struct node *items,
                      const struct table_column *columns, const struct table_column *more)
{
    struct table_column all[COLUMNS_MAX + 1] = {{0}};
    size_t count = 0;

    for (; columns->heading; columns++)
        all[count++] = *columns;
    for (; more && more->heading; more++) {
        if (has_value(root, items, more->path))
            all[count++] = *more;
    }
    print_table(root, items, all, SIZE_MAX);
}
