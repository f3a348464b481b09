"""Publishes the change feed to Kafka or NATS JetStream, for `kibubu feed publish`."""
