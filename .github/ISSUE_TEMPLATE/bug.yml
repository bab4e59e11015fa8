name: Bug report
description: Something does not work as the manual says.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: >
        Report a vulnerability privately, as SECURITY.md describes. Never paste a recovery phrase, an invitation,
        a browser link, a password or a key file.
  - type: textarea
    id: steps
    attributes:
      label: What did you do?
      description: The commands or a short program. For a simulation, the command with its seed is enough.
    validations:
      required: true
  - type: textarea
    id: result
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: system
    attributes:
      label: Version and system
      description: The output of `pychain --version` and `pychain doctor`, and of `pychain status` if a node runs.
      render: text
    validations:
      required: true
