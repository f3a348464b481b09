"""This package moves old log entries out of LMDB into Parquet files, and reads them back."""
