#include "mesh/os/server_account.h"

#include <sys/stat.h>

#include "mesh/os/file.h"

uint32_t server_account_uid(void)
{
    struct stat run;

    return stat(SERVER_ACCOUNT_RUN, &run) == 0 ? run.st_uid : 0;
}

const char *server_account_listen_path(void)
{
    struct stat run, home;

    if (stat(SERVER_ACCOUNT_RUN, &run) || stat(SERVER_ACCOUNT_HOME, &home))
        return SERVER_SHARED_SOCKET;
    return run.st_uid == home.st_uid ? SERVER_ACCOUNT_SOCKET : SERVER_SHARED_SOCKET;
}

const char *server_account_socket(void)
{
    return file_exists(SERVER_ACCOUNT_SOCKET) && !file_exists(SERVER_SHARED_SOCKET)
               ? SERVER_ACCOUNT_SOCKET
               : server_account_listen_path();
}
