"""Keys and certificates for nodes and clients: reading, checking and issuing them.

To read them, start with `pem_sources.py` and `key_material.py`. To issue them, start with `certificate_folder.py`.
"""
