"""What every gRPC call passes through: authorisation, audit, admission to the log, and errors."""
