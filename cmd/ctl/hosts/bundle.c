/* weft host bundle: enrol a host without a connection from it. The response, which includes its key
 * and certificate, is written to a file for `weft join --bundle`. */
#include <stdio.h>

#include "cmd/cli/call.h"
#include "cmd/cli/output.h"
#include "cmd/ctl/hosts/bundle.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"

int bundle_run(const struct args *a)
{
    const char *file = a->rest[1];
    struct call c;
    struct json_writer *w;
    struct err err;
    int code = -1;

    /* As from a variable that is not set. It would lift the restriction. */
    if (args_has(a, "service") && !*args_text(a, "service", "")) {
        fprintf(stderr, "weft: --service is empty; omit it for a host without this restriction\n");
        return EXIT_USAGE;
    }
    call_init(&c, a);
    w = call_object(&c);
    json_cstr(w, "name", a->rest[0]);
    json_str_if(w, "address", str_from(args_text(a, "address", "")));
    json_str_if(w, "services", str_from(args_text(a, "service", "")));
    if (args_has(a, "remove-after"))
        json_cstr(w, "removeAfter", args_text(a, "remove-after", ""));
    if (file_exists(file)) {
        (void)err_set(&err, ERR_CONFLICT, "%s exists already: name another file", file);
        code = command_failed(&err);
    }
    if (code < 0)
        code = call_ask_json(&c, "POST", STR("/v1/hosts"));
    if (code < 0 && file_write(file, buf_str(&c.body), 0600, &err))
        code = command_failed(&err);
    if (code < 0 && !output_members(a, OUTPUT_MEMBERS("name", a->rest[0], "file", file)))
        printf("host %s is a member; on the host: weft join --bundle FILE\nWhoever has %s can be "
               "this host: remove it afterwards\n",
               a->rest[0], file);
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}
