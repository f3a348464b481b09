"""This package is the web console for the operator's staff and for businesses.

Pages are rendered on the server. Every change goes through the nodes' gRPC services, under the certificate of the
logged-in user. See docs/staff/console.md.
"""

from kibubu_shared.process.tuning import prepare_if_run_as_program

prepare_if_run_as_program()
