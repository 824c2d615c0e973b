- name: Install the package
  ansible.builtin.package:
    name: "{{ weft_package }}"
    # Within one release, the package with the other TLS library sorts before the default.
    allow_downgrade: "{{ true if '+openssl' in weft_package or '+mbedtls' in weft_package else omit }}"
  when: not weft_binary and not weft_package_is_file | bool

- name: Install the package from a file
  ansible.builtin.include_tasks: package_file.yml
  when: not weft_binary and weft_package_is_file | bool

- name: Remove a single file that hides the package
  ansible.builtin.command:
    argv: [/usr/bin/weft, uninstall]
    removes: /usr/local/lib/systemd/system/weft-agent.service
  when: not weft_binary

- name: Install the single file
  when: weft_binary | length > 0
  block:
    - name: Copy it
      ansible.builtin.copy:
        src: "{{ weft_binary }}"
        dest: /var/cache/weft/
        mode: "0755"
        directory_mode: "0755"

    - name: Run weft install
      ansible.builtin.command:
        argv: ["/var/cache/weft/{{ weft_binary | basename }}", install, --output, json]
      register: weft_installed
      changed_when: weft_installed.rc == 0 and (weft_installed.stdout | from_json).changed

- name: Set up the server
  when: weft_server | bool
  block:
    - name: Create the mesh
      ansible.builtin.command:
        argv: "{{ [weft_program, 'server', 'init'] + weft_server_arguments }}"
        creates: /etc/weft/server.ini
      register: weft_created
      failed_when: false
      no_log: true # it prints a token

    - name: Report a failure to create the mesh
      ansible.builtin.fail:
        msg: "{{ weft_created.stderr | default(weft_created.msg) }}"
      when: weft_created.rc | default(0) != 0

    - name: Start the server
      ansible.builtin.systemd:
        name: weft-server
        enabled: true
        state: started
      ignore_errors: "{{ ansible_check_mode }}" # weft may not be installed yet

- name: Set up the agent
  ansible.builtin.import_tasks: agent.yml
  when: weft_agent | bool
