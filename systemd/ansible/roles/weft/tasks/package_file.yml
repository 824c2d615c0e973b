# A file that the control node lacks is a path on the host, or a URL.
- name: Look for the package file on the control node
  ansible.builtin.set_fact:
    weft_package_source: >-
      {{ '' if '://' in weft_package else query('first_found', {'files': [weft_package], 'skip': true}) | first | default('') }}

- name: Copy the package file
  ansible.builtin.copy:
    src: "{{ weft_package_source }}"
    dest: /var/cache/weft/
    mode: "0644"
    directory_mode: "0755"
  when: weft_package_source | length > 0
  register: weft_package_copy

# In check mode, a changed file has not been copied.
- name: Install the package file
  when: not (ansible_check_mode and weft_package_copy is changed)
  vars:
    weft_package_path: "{{ '/var/cache/weft/' ~ weft_package | basename if weft_package_source else weft_package }}"
  block:
    - name: Install the .deb
      ansible.builtin.apt:
        deb: "{{ weft_package_path }}"
        allow_downgrade: "{{ '+openssl' in weft_package or '+mbedtls' in weft_package }}"
      when: weft_package.endswith('.deb')
      register: weft_deb

    - name: Install another build of the same version
      ansible.builtin.command:
        argv: [dpkg, --force-confold, --install, "{{ weft_package_path }}"]
      when: weft_package.endswith('.deb') and weft_package_copy is changed and weft_deb is not changed

    - name: Install the .rpm
      ansible.builtin.dnf:
        name: "{{ weft_package_path }}"
        allow_downgrade: "{{ '+openssl' in weft_package or '+mbedtls' in weft_package }}"
      when: weft_package.endswith('.rpm')
