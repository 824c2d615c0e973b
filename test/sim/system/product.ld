/* Gathers the product's variables, of which each simulated process has a copy. Copying takes time,
 * so the caches of passwords and of recent log lines, which no history reads, are shared. So are the
 * counters of gcov, which -fdata-sections puts into sections of their own. */
SECTIONS {
    .bss.gcov : { *(.bss.__gcov*) }
    .data.gcov : { *(.data*.__gcov* .data*..LPBX*) }
    .data.rel.ro : { *(.data.rel.ro .data.rel.ro.*) }
    product_variables : {
        EXCLUDE_FILE(*/passwords.o */log_recent.o) *(.data .data.* .bss .bss.*)
    }
}
