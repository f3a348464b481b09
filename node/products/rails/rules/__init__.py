"""The logic of partner payments that the jobs and the gRPC services share."""
