#include "proxy/wire/http_problem.h"

#include "mesh/format/json_writer.h"
#include "proxy/wire/http.h"

void http_problem_write(unsigned status, struct buf *out)
{
    struct json_writer w = json_writer(out);

    json_object(&w, NULL);
    json_cstr(&w, "type", "about:blank");
    json_cstr(&w, "title", http_reason(status));
    json_uint(&w, "status", status);
    json_end(&w);
    buf_addc(out, '\n');
}
