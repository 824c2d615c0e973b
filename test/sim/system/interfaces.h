/* All that the simulation replaces in the product, by the file that does so. link.sh reads this
 * list, and turns the product's references to NAME into references to sim_NAME. */
#pragma once

#include <dirent.h>
#include <errno.h>
#include <event2/event.h>
#include <fcntl.h>
#include <ftw.h>
#include <glob.h>
#include <grp.h>
#include <ifaddrs.h>
#include <malloc.h>
#include <net/if.h>
#include <poll.h>
#include <pthread.h>
#include <pwd.h>
#include <sched.h>
#include <semaphore.h>
#include <signal.h>
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/file.h>
#include <sys/inotify.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/resource.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/timerfd.h>
#include <sys/uio.h>
#include <sys/utsname.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "cmd/agent/capture/backend.h"
#include "cmd/agent/capture/backstop.h"
#include "cmd/agent/capture/generation.h"
#include "cmd/agent/capture/path_probe.h"
#include "cmd/agent/capture/routes.h"
#include "mesh/os/crash.h"
#include "mesh/os/sockdiag_queue.h"
#include "mesh/os/spawn.h"

#define SIMULATED(name) extern __typeof__(name) sim_##name __asm__("__wrap_" #name)

/* heap.c */
SIMULATED(malloc);
SIMULATED(calloc);
SIMULATED(realloc);
SIMULATED(aligned_alloc);
SIMULATED(free);
SIMULATED(malloc_usable_size);
SIMULATED(malloc_trim);
SIMULATED(madvise);

/* threads.c */
SIMULATED(pthread_create);
SIMULATED(pthread_join);
SIMULATED(pthread_detach);
SIMULATED(pthread_self);
SIMULATED(pthread_setname_np);
SIMULATED(pthread_getcpuclockid);
SIMULATED(pthread_key_create);
SIMULATED(pthread_getspecific);
SIMULATED(pthread_setspecific);
SIMULATED(pthread_mutex_lock);
SIMULATED(pthread_mutex_unlock);
SIMULATED(pthread_cond_wait);
SIMULATED(pthread_cond_timedwait);
SIMULATED(pthread_cond_signal);
SIMULATED(pthread_cond_broadcast);
SIMULATED(sem_wait);
SIMULATED(sem_post);
SIMULATED(nanosleep);
SIMULATED(usleep);

/* process.c */
SIMULATED(getpid);
SIMULATED(kill);
SIMULATED(waitpid);
SIMULATED(signalfd);
SIMULATED(spawn_finds);
SIMULATED(spawn_start);
SIMULATED(spawn_run);

/* machine.c */
SIMULATED(clock_gettime);
SIMULATED(time);
SIMULATED(getrandom);
SIMULATED(syscall);
SIMULATED(getenv);
SIMULATED(secure_getenv);
SIMULATED(unsetenv);
SIMULATED(getuid);
SIMULATED(geteuid);
SIMULATED(getegid);
SIMULATED(getpwnam);
SIMULATED(getpwnam_r);
SIMULATED(getpwuid_r);
SIMULATED(getgrnam);
SIMULATED(getgrnam_r);
SIMULATED(gethostname);
SIMULATED(uname);
SIMULATED(getifaddrs);
SIMULATED(freeifaddrs);
SIMULATED(if_nametoindex);
SIMULATED(sched_getaffinity);
SIMULATED(sysconf);
SIMULATED(getrlimit);
SIMULATED(setrlimit);
SIMULATED(getrusage);
SIMULATED(prctl);
SIMULATED(signal);
SIMULATED(sigaction);
SIMULATED(sigprocmask);
SIMULATED(pthread_sigmask);
SIMULATED(isatty);
SIMULATED(crash_install);

/* descriptors.c */
SIMULATED(close);
SIMULATED(read);
SIMULATED(readv);
SIMULATED(write);
SIMULATED(writev);
SIMULATED(fcntl);
SIMULATED(poll);
SIMULATED(pipe2);
SIMULATED(eventfd);
SIMULATED(eventfd_read);
SIMULATED(eventfd_write);
SIMULATED(timerfd_create);
SIMULATED(timerfd_settime);
SIMULATED(inotify_init1);
SIMULATED(inotify_add_watch);
SIMULATED(inotify_rm_watch);

/* events.c */
SIMULATED(event_base_new_with_config);
SIMULATED(event_base_free);
SIMULATED(event_base_loop);
SIMULATED(event_new);
SIMULATED(event_free);
SIMULATED(event_add);
SIMULATED(event_del);

/* files.c */
SIMULATED(open);
SIMULATED(fopen);
SIMULATED(stat);
SIMULATED(lstat);
SIMULATED(fstat);
SIMULATED(statvfs);
SIMULATED(access);
SIMULATED(euidaccess);
SIMULATED(faccessat);
SIMULATED(mkdir);
SIMULATED(rmdir);
SIMULATED(unlink);
SIMULATED(rename);
SIMULATED(link);
SIMULATED(chmod);
SIMULATED(fchmod);
SIMULATED(mkostemp);
SIMULATED(mkdtemp);
SIMULATED(realpath);
SIMULATED(readlink);
SIMULATED(lseek);
SIMULATED(pread);
SIMULATED(pwrite);
SIMULATED(ftruncate);
SIMULATED(fallocate);
SIMULATED(fsync);
SIMULATED(fdatasync);
SIMULATED(flock);
SIMULATED(remove);
SIMULATED(nftw);
SIMULATED(opendir);
SIMULATED(readdir);
SIMULATED(closedir);
SIMULATED(glob);

/* database.c */
SIMULATED(sqlite3_config);
SIMULATED(sqlite3_open_v2);
SIMULATED(sqlite3_close);

/* sockets.c */
SIMULATED(socket);
SIMULATED(socketpair);
SIMULATED(bind);
SIMULATED(listen);
SIMULATED(accept4);
SIMULATED(connect);
SIMULATED(shutdown);
SIMULATED(getsockname);
SIMULATED(getpeername);
SIMULATED(getsockopt);
SIMULATED(setsockopt);
SIMULATED(ioctl);
SIMULATED(send);
SIMULATED(sendto);
SIMULATED(sendmsg);
SIMULATED(recv);
SIMULATED(recvfrom);
SIMULATED(recvmsg);

/* kernel.c */
SIMULATED(capture_nft);
SIMULATED(routes_put_back_ranges);
SIMULATED(backstop_apply);
SIMULATED(backstop_is_whole);
SIMULATED(path_probe_open);
SIMULATED(firewall_generation);
SIMULATED(firewall_count_transactions);
SIMULATED(generation_follow);

/* sockdiag.c. Its header conflicts with linux/tcp.h, so not every file can include it. */
#ifdef SOCKDIAG_STATE
SIMULATED(sockdiag_features);
SIMULATED(sockdiag_list);
SIMULATED(sockdiag_list_marked);
SIMULATED(sockdiag_find);
SIMULATED(sockdiag_find_marked);
SIMULATED(sockdiag_refresh);
SIMULATED(sockdiag_has_listener);
SIMULATED(sockdiag_find_listener);
SIMULATED(sockdiag_read_queue);
SIMULATED(sockdiag_destroy);
#endif

/* fortify.c: what _FORTIFY_SOURCE turns some of these calls into */
#define FORTIFIED(name, parameters) sim##name parameters __asm__("__wrap_" #name)
int FORTIFIED(__open_2, (const char *path, int flags));
int FORTIFIED(__poll_chk, (struct pollfd * fds, nfds_t count, int ms, size_t room));
ssize_t FORTIFIED(__read_chk, (int fd, void *p, size_t n, size_t room));
ssize_t FORTIFIED(__pread_chk, (int fd, void *p, size_t n, off_t at, size_t room));
ssize_t FORTIFIED(__recv_chk, (int fd, void *p, size_t n, size_t room, int flags));
char *FORTIFIED(__realpath_chk, (const char *path, char *out, size_t room));
