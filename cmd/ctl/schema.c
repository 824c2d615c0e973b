/* weft schema: the JSON Schema of documents. */
#include <stdio.h>

#include "cmd/cli/command.h"
#include "mesh/document/json_schema.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/kinds.h"

static int schema_run(const struct args *a)
{
    const struct kind *k = a->rest_count ? kind_find_any(str_from(a->rest[0])) : NULL;
    struct buf text;
    struct json_writer w = json_writer(&text);
    struct err err;

    if (a->rest_count && (!k || k->status != FIELD_BUILT)) {
        (void)err_set(&err, ERR_MISSING, "\"%s\" is no supported kind; see weft get --help",
                      a->rest[0]);
        return command_failed(&err);
    }
    buf_init(&text, SIZE_MAX);
    json_schema_write(&w, k);
    printf("%.*s\n", STR_ARG(buf_str(&text)));
    buf_done(&text);
    return EXIT_DONE;
}

static const struct flag flags[] = {
    {"output", 'o', FLAG_TEXT, "json", "Output format; a schema is always JSON."}};

const struct command schema_command = {
    "schema",
    "[KIND]",
    "Print the JSON Schema of all documents, or of one kind.",
    "Editors use it to complete and check YAML and JSON files. It needs no server.\n\n"
    "  weft schema > weft.schema.json",
    flags,
    COUNT(flags),
    0,
    1,
    schema_run};
