"""What businesses ask through the HTTP APIs: operations, and the kinds of order that they carry out."""
