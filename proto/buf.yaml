version: v2
lint:
  use: [STANDARD]
  except:
    # One file of records serves three services.
    - RPC_RESPONSE_STANDARD_NAME
breaking:
  use: [WIRE_JSON]
  # The other formats store only numbers, which tests/releases/test_formats.py compares.
  ignore: [coord/store]
