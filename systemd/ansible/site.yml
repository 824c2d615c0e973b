# An example. The inventory has the group weft_server with one host, and sets weft_services for the others.
- hosts: weft_server
  become: true
  roles:
    - role: weft
      weft_server: true
      weft_agent: false

- hosts: all
  become: true
  force_handlers: true # a later failure must not keep a changed file from the agent
  roles:
    - role: weft
      weft_server_host: "{{ groups.weft_server[0] }}"
